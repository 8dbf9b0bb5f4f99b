//! Packets of SFTP and their fields, for the server and for the client of storage targets.

pub mod field_reader;
pub mod packet_reader;
