//! Reads the file that METASTORE_ENV_FILE names.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use super::syntax;

/// The file may have 1 MiB, the size limit of a ConfigMap.
const BYTES_MAX: u64 = 1 << 20;

/// The content of a small regular file. A pipe might block, and a device may have no end. The
/// error has the kind `InvalidData` if the file is not UTF-8.
pub fn read_file(path: &Path) -> io::Result<String> {
    let refuse = |reason: &str| io::Error::new(io::ErrorKind::InvalidInput, reason.to_owned());
    if !fs::metadata(path)?.is_file() {
        return Err(refuse("not a regular file"));
    }
    let mut content = Vec::new();
    let read = File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut content)?;
    if read as u64 > BYTES_MAX {
        return Err(refuse("larger than 1 MiB"));
    }
    text(&content).map_err(|line| {
        io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not text in UTF-8"))
    })
}

/// The bytes as text, or the number of the first line that is none. UTF-16 without a byte order
/// mark is valid UTF-8 with zeros.
fn text(content: &[u8]) -> Result<String, usize> {
    let valid = content.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = valid.split('\0').next().unwrap_or(valid);
    if valid.len() == content.len() {
        Ok(valid.to_owned())
    } else {
        Err(syntax::split(valid).count())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_regular_file_is_read() {
        let dir = std::env::temp_dir().join(format!("metastore-env-file-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let file = dir.join("file");
        fs::write(&file, "A=1\n").unwrap();
        assert_eq!(read_file(&file).unwrap(), "A=1\n");
        fs::write(&file, vec![b'#'; 1 << 20]).unwrap();
        assert!(read_file(&file).is_ok());
        fs::write(&file, vec![b'#'; (1 << 20) + 1]).unwrap();
        assert!(read_file(&file).unwrap_err().to_string().contains("1 MiB"));
        assert!(read_file(Path::new("/dev/zero")).unwrap_err().to_string().contains("regular"));
        assert!(read_file(&dir).is_err());
        fs::remove_dir_all(&dir).unwrap();
    }
}
