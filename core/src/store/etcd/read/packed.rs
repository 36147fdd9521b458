//! Recognises archives and compressed or encrypted files. If an operator passes such a file as a
//! snapshot, it may well contain a good snapshot, so the error says how to extract it.

const UNPACK: &str = "unpack it, and name the snapshot";
const DECRYPT: &str = "decrypt it, and name the snapshot";

/// The offset and the bytes of a signature, what such a file is, and the remedy.
const SIGNATURES: [(usize, &[u8], &str, &str); 16] = [
    (257, b"ustar", "a tar archive", UNPACK),
    (0, b"PK\x03\x04", "a zip archive", UNPACK),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", UNPACK),
    (0, b"Rar!\x1a\x07", "a RAR archive", UNPACK),
    (0, b"07070", "a cpio archive", UNPACK),
    (0, b"\xc7\x71", "a cpio archive", UNPACK),
    (0, b"\x1f\x8b", "gzip data", UNPACK),
    (0, b"BZh", "bzip2 data", UNPACK),
    (0, b"\xfd7zXZ\0", "xz data", UNPACK),
    (0, b"\x28\xb5\x2f\xfd", "zstd data", UNPACK),
    (0, b"\x04\x22\x4d\x18", "LZ4 data", UNPACK),
    (0, b"age-encryption.org/", "data encrypted with age", DECRYPT),
    (0, b"-----BEGIN AGE", "data encrypted with age", DECRYPT),
    (0, b"-----BEGIN PGP MESSAGE", "data encrypted with PGP", DECRYPT),
    (0, b"Salted__", "data encrypted with OpenSSL", DECRYPT),
    // The oldest format of tar has no signature. This is the end of its header's checksum.
    (154, b"\0 ", "a tar archive", UNPACK),
];
/// All signatures are within this many bytes.
pub(super) const HEAD_BYTES: u64 = 512;

/// What a file that begins with `head` contains, and what to do with it.
pub(super) fn advice(head: &[u8]) -> Option<String> {
    let (.., what, remedy) = SIGNATURES.iter().find(|(offset, signature, ..)| {
        head.get(*offset..).is_some_and(|rest| rest.starts_with(signature))
    })?;
    Some(format!("it contains {what}; {remedy}"))
}
