//! Builds the clients of S3, Azure and Google from the settings of a target.

use std::sync::Arc;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::azure::{
    AzureAccessKey, AzureCredential, MicrosoftAzure, MicrosoftAzureBuilder, split_sas,
};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{ClientConfigKey, ObjectStore, StaticCredentialProvider};
use serde_json::{Map, Value};

use super::azure::AzureRequests;
use super::google::GoogleRequests;
use super::http_client::ObjectClient;
use super::s3::S3Requests;
use super::{BucketStore, OwnRequests};
use crate::error::TargetError;
use crate::key_rules::KeyRules;
use crate::settings::{
    AzureTarget, GcsTarget, S3Target, TargetCredentials, TargetKind, TargetSettings, UploadChecksum,
};

impl BucketStore {
    /// Prepares requests to the objects below a prefix. Connects to nothing.
    pub(crate) fn open(
        settings: &TargetSettings,
        credentials: &TargetCredentials,
        prefix: &Path,
        client: ObjectClient,
    ) -> Result<Arc<Self>, TargetError> {
        match &settings.kind {
            TargetKind::S3(target) => Ok(bucket(open_s3(target, credentials, client)?, prefix, settings)),
            TargetKind::Azure(target) => {
                Ok(bucket(open_azure(target, credentials, client)?, prefix, settings))
            }
            TargetKind::Gcs(target) => Ok(bucket(open_gcs(target, credentials, client)?, prefix, settings)),
            _ => Err(TargetError::unsupported()),
        }
    }
}

fn bucket<S: ObjectStore + MultipartStore>(
    (objects, requests): (S, OwnRequests),
    prefix: &Path,
    settings: &TargetSettings,
) -> Arc<BucketStore> {
    let objects = Arc::new(objects);
    Arc::new(BucketStore {
        objects: objects.clone(),
        parts: objects,
        requests: Arc::new(requests),
        prefix: prefix.clone(),
        key_rules: KeyRules::of(&settings.kind),
        storage_class: settings.storage_class.clone(),
        is_cold: settings.has_cold_class(),
    })
}

fn open_s3(
    target: &S3Target,
    credentials: &TargetCredentials,
    client: ObjectClient,
) -> Result<(AmazonS3, OwnRequests), TargetError> {
    let is_https = target
        .endpoint
        .as_ref()
        .is_none_or(|url| url.starts_with("https:"));
    // Amazon knows all checksums. Many other stores refuse requests with unknown ones.
    let default = if target.endpoint.is_none() {
        UploadChecksum::Crc64nvme
    } else {
        UploadChecksum::Signature
    };
    let checksum = target.checksum.unwrap_or(default);
    let lacks_credentials = credentials.access_key_id.is_none();
    let mut builder = match (&credentials.access_key_id, &credentials.secret_access_key) {
        (Some(id), Some(secret)) => {
            let key = AwsCredential {
                key_id: id.clone(),
                secret_key: secret.clone(),
                token: None,
            };
            AmazonS3Builder::new().with_credentials(Arc::new(StaticCredentialProvider::new(key)))
        }
        // Variables, or the metadata service of the machine.
        _ => AmazonS3Builder::from_env(),
    };
    let endpoint = bucket_endpoint(target);
    builder = builder
        .with_bucket_name(&target.bucket)
        .with_region(&target.region)
        // A variable of the machine must not replace it.
        .with_config(AmazonS3ConfigKey::S3Endpoint, &endpoint)
        // The endpoint has the bucket.
        .with_virtual_hosted_style_request(true)
        .with_unsigned_payload(is_https && checksum != UploadChecksum::Signature)
        .with_disable_bulk_delete(true)
        .with_retry(client.retries())
        .with_allow_http(false)
        .with_http_connector(
            client.for_store(lacks_credentials, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
        );
    builder = match checksum {
        UploadChecksum::Crc64nvme => builder.with_checksum_algorithm(Checksum::CRC64NVME),
        UploadChecksum::Sha256 => builder.with_checksum_algorithm(Checksum::SHA256),
        UploadChecksum::Signature | UploadChecksum::None => builder,
    };
    // The crate exports these options only by their names.
    let mut encryption = Vec::new();
    let options = [
        ("aws_server_side_encryption", "x-amz-server-side-encryption"),
        (
            "aws_sse_kms_key_id",
            "x-amz-server-side-encryption-aws-kms-key-id",
        ),
    ];
    for ((name, field), value) in options.into_iter().zip(target.encryption()) {
        let option: AmazonS3ConfigKey = name.parse()?;
        if let Some(value) = value {
            builder = builder.with_config(option, value);
        }
        encryption.extend(builder.get_config_value(&option).map(|value| (field, value)));
    }
    let payer = builder.get_config_value(&AmazonS3ConfigKey::RequestPayer);
    let objects = builder.build()?;
    let requests = S3Requests {
        client,
        credentials: objects.credentials().clone(),
        region: target.region.clone(),
        bucket: target.bucket.clone(),
        encryption,
        bucket_url: endpoint,
        is_payer: payer.is_some_and(|payer| payer == "true" || payer.eq_ignore_ascii_case("requester")),
    };
    Ok((objects, OwnRequests::S3(requests)))
}

/// Returns the URL of an S3 bucket, without a slash at its end.
pub(crate) fn bucket_endpoint(target: &S3Target) -> String {
    let amazon = format!("https://s3.{}.amazonaws.com", target.region);
    let endpoint = target.endpoint.as_ref().unwrap_or(&amazon).trim_end_matches('/');
    match endpoint.split_once("://") {
        Some((scheme, host)) if !target.path_style => format!("{scheme}://{}.{host}", target.bucket),
        _ => format!("{endpoint}/{}", target.bucket),
    }
}

fn open_azure(
    target: &AzureTarget,
    credentials: &TargetCredentials,
    client: ObjectClient,
) -> Result<(MicrosoftAzure, OwnRequests), TargetError> {
    let credential = match (&credentials.account_key, &credentials.sas_token) {
        (Some(key), _) => Some(AzureCredential::AccessKey(
            AzureAccessKey::try_new(key)
                .map_err(|_| TargetError::of_target("accountKey is wrong: it is not Base64"))?,
        )),
        (None, Some(token)) => Some(AzureCredential::SASToken(split_sas(
            token.trim_start_matches('?'),
        )?)),
        (None, None) => None,
    };
    let lacks_credentials = credential.is_none();
    let builder = match credential {
        Some(credential) => {
            MicrosoftAzureBuilder::new().with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
        }
        None => MicrosoftAzureBuilder::from_env(),
    };
    let public = format!("https://{}.blob.core.windows.net", target.account);
    let endpoint = target.endpoint.as_ref().unwrap_or(&public).trim_end_matches('/');
    let objects = builder
        .with_account(&target.account)
        .with_container_name(&target.container)
        .with_endpoint(endpoint.to_owned())
        .with_retry(client.retries())
        .with_allow_http(false)
        .with_http_connector(client.for_store(lacks_credentials, "AZURE_STORAGE_ACCOUNT_KEY"))
        .build()?;
    let requests = AzureRequests {
        client,
        credentials: objects.credentials().clone(),
        account: target.account.clone(),
        container_url: format!("{endpoint}/{}", target.container),
    };
    Ok((objects, OwnRequests::Azure(requests)))
}

/// Returns the JSON of a service account with only the fields that its requests need.
///
/// `object_store` has further ones for its tests, such as a URL that it does not check.
fn service_account(key: &str) -> Result<String, TargetError> {
    let fields: Result<Map<String, Value>, _> = serde_json::from_str(key);
    let mut fields =
        fields.map_err(|_| TargetError::of_target("serviceAccountKey is wrong: it is not a JSON object"))?;
    fields.retain(|name, _| matches!(name.as_str(), "client_email" | "private_key" | "private_key_id"));
    Ok(Value::Object(fields).to_string())
}

fn open_gcs(
    target: &GcsTarget,
    credentials: &TargetCredentials,
    client: ObjectClient,
) -> Result<(GoogleCloudStorage, OwnRequests), TargetError> {
    let lacks_credentials = credentials.service_account_key.is_none();
    let mut builder = match &credentials.service_account_key {
        Some(key) => GoogleCloudStorageBuilder::new().with_service_account_key(service_account(key)?),
        None => GoogleCloudStorageBuilder::from_env(),
    };
    if let Some(endpoint) = &target.endpoint {
        builder = builder.with_base_url(endpoint.trim_end_matches('/'));
    }
    let endpoint = builder.get_config_value(&GoogleConfigKey::BaseUrl);
    let endpoint = endpoint.as_deref().unwrap_or("https://storage.googleapis.com");
    let objects = builder
        .with_bucket_name(&target.bucket)
        .with_disable_bulk_delete(true)
        .with_retry(client.retries())
        .with_config(GoogleConfigKey::Client(ClientConfigKey::AllowHttp), "false")
        .with_http_connector(client.for_store(lacks_credentials, "GOOGLE_SERVICE_ACCOUNT"))
        .build()
        .map_err(|_| TargetError::of_target("serviceAccountKey is wrong: its private key cannot be read"))?;
    let requests = GoogleRequests {
        client,
        credentials: objects.credentials().clone(),
        bucket: target.bucket.clone(),
        bucket_url: format!("{endpoint}/{}", target.bucket),
    };
    Ok((objects, OwnRequests::Google(requests)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn s3(endpoint: Option<&str>, path_style: bool) -> String {
        bucket_endpoint(&S3Target {
            endpoint: endpoint.map(str::to_owned),
            region: "eu-west-1".to_owned(),
            bucket: "files".to_owned(),
            path_style,
            checksum: None,
            conditional_writes: true,
            server_side_encryption: None,
            kms_key_id: None,
        })
    }

    #[test]
    fn the_bucket_is_a_part_of_the_path_or_the_host() {
        assert_eq!(s3(None, true), "https://s3.eu-west-1.amazonaws.com/files");
        assert_eq!(s3(None, false), "https://files.s3.eu-west-1.amazonaws.com");
        let endpoint = Some("http://[::1]:9000/");
        assert_eq!(s3(endpoint, true), "http://[::1]:9000/files");
        let endpoint = Some("https://example.com/storage/v1/s3");
        assert_eq!(s3(endpoint, false), "https://files.example.com/storage/v1/s3");
    }
}
