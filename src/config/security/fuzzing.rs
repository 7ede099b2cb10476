//! Entry points for the fuzz target `security`. Not part of the stable API.

pub fn sasl(data: &[u8]) {
    super::sasl::fuzz(data);
}

pub fn tls(data: &[u8]) {
    super::tls::fuzz(data);
}
