//! Rules of operators and their tokens.

use super::{ResolvedCommand, check_room, check_text, done, exists_already};
use crate::limits::{NAMED_OPERATORS_MAX_COUNT, OPERATOR_NAME_MAX_BYTES};
use crate::registry::{FIRST_OPERATOR, NamedOperator, Registry, RegistryError, Row, RowChange, RowKey};

impl Registry {
    pub(super) fn set_operator(&self, sha256: &str) -> Result<ResolvedCommand, RegistryError> {
        check_token_hash(sha256)?;
        let known = self.operator_token_hash() == Some(sha256);
        let row = (!known).then(|| RowChange::Put(Row::Operator(sha256.to_owned())));
        Ok(done(row.into_iter().collect()))
    }

    pub(super) fn create_operator(&self, operator: &NamedOperator) -> Result<ResolvedCommand, RegistryError> {
        let name = &operator.name;
        // Such a name needs no encoding in a URL, and cannot be mistaken for another one in a log.
        let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-' | b'@');
        let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
        if !begins_well || name.len() > OPERATOR_NAME_MAX_BYTES || !name.bytes().all(is_plain) {
            let reason = format!(
                "must be 1 to {OPERATOR_NAME_MAX_BYTES} of a-z, 0-9 and . _ - @, and begin with a letter or digit"
            );
            return Err(RegistryError::invalid("name", reason));
        }
        check_token_hash(&operator.token_sha256)?;
        check_text("createdBy", &operator.created_by)?;
        if name == FIRST_OPERATOR || self.named_operator(name).is_some() {
            return Err(exists_already("operator", name));
        }
        check_room(
            "cluster",
            self.named_operators().len(),
            NAMED_OPERATORS_MAX_COUNT,
            "operators",
        )?;
        Ok(done(vec![RowChange::Put(Row::NamedOperator(operator.clone()))]))
    }

    pub(super) fn delete_operator(&self, name: &str) -> Result<ResolvedCommand, RegistryError> {
        if name == FIRST_OPERATOR {
            return Err(RegistryError::Conflict(
                "the first operator cannot be deleted; replace its token with filegrid operator-token"
                    .to_owned(),
            ));
        }
        match self.named_operator(name) {
            Some(_) => Ok(done(vec![RowChange::Remove(RowKey::NamedOperator(
                name.to_owned(),
            ))])),
            None => Err(RegistryError::NotFound(format!("the operator {name}"))),
        }
    }
}

fn check_token_hash(sha256: &str) -> Result<(), RegistryError> {
    if sha256.len() == 64 && sha256.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(());
    }
    Err(RegistryError::invalid(
        "OperatorToken",
        "is not a SHA-256 in hexadecimal",
    ))
}
