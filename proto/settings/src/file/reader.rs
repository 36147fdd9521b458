//! Reads the settings file and the YAML file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use super::syntax;

/// A file may be at most 1 MiB, which is the size limit of a ConfigMap.
const BYTES_MAX: u64 = 1 << 20;
/// The time in which the writer of a pipe must finish.
const PIPE_TIMEOUT: Duration = Duration::from_secs(10);

/// What a later read of each path returns if the path is a pipe then: the content, or the reason
/// for a refusal. A pipe can be read only once, so a reload uses this copy. The map stays small,
/// because the settings name at most two files.
static PIPES: Mutex<BTreeMap<PathBuf, Result<Vec<u8>, String>>> = Mutex::new(BTreeMap::new());

/// Reads a regular file or a pipe, such as the shell's `<(…)`, of at most 1 MiB. Devices are
/// refused, because they may never end. If the content is neither UTF-8 nor UTF-16 with a byte
/// order mark, the error has the kind `InvalidData`.
pub fn read_file(path: &Path) -> io::Result<String> {
    let refuse = |reason: &str| io::Error::new(io::ErrorKind::InvalidInput, reason.to_owned());
    let kind = fs::metadata(path)?.file_type();
    let content = if kind.is_fifo() {
        let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
        let content = pipes.entry(path.to_owned()).or_insert_with(|| read_pipe(path));
        content.clone().map_err(|reason| refuse(&reason))?
    } else if kind.is_file() {
        // If this file is later replaced by a pipe, a reload finds this entry and fails at once,
        // instead of waiting for a writer.
        let refused = Err("not a regular file any more".to_owned());
        PIPES.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned(), refused);
        read_bytes(path)?
    } else {
        return Err(refuse("not a regular file or a pipe"));
    };
    if content.len() as u64 > BYTES_MAX {
        return Err(refuse("larger than 1 MiB"));
    }
    decode_utf8(&from_utf16(&content).unwrap_or(content)).map_err(|line| {
        io::Error::new(io::ErrorKind::InvalidData, format!("line {line} is not text in UTF-8"))
    })
}

fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut content)?;
    Ok(content)
}

/// Reads a pipe on another thread, so that the wait can time out. An empty pipe is refused, because
/// its writer has probably failed, and the defaults could select the wrong store.
fn read_pipe(path: &Path) -> Result<Vec<u8>, String> {
    let path = path.to_owned();
    let (sender, read) = channel();
    let thread = std::thread::Builder::new().name("pipe".to_owned());
    thread.spawn(move || drop(sender.send(read_bytes(&path)))).map_err(|it| it.to_string())?;
    match read.recv_timeout(PIPE_TIMEOUT) {
        Ok(Ok(content)) if content.is_empty() => {
            Err("the pipe is empty, or was read before".to_owned())
        }
        Ok(read) => read.map_err(|error| error.to_string()),
        Err(_late) => Err(format!("the pipe was not written and closed within {PIPE_TIMEOUT:?}")),
    }
}

/// The content in UTF-8, if it is valid UTF-16 with a byte order mark, as PowerShell writes it.
fn from_utf16(content: &[u8]) -> Option<Vec<u8>> {
    let (pairs, odd_byte) = content.as_chunks::<2>();
    if !odd_byte.is_empty() {
        return None;
    }
    let (&mark, units) = pairs.split_first()?;
    let unit: fn([u8; 2]) -> u16 = match mark {
        [0xff, 0xfe] => u16::from_le_bytes,
        [0xfe, 0xff] => u16::from_be_bytes,
        _ => return None,
    };
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().map(String::into_bytes)
}

/// Decodes UTF-8, or returns the number of the first invalid line. A zero byte is invalid, because
/// UTF-16 without a byte order mark would otherwise pass as UTF-8.
fn decode_utf8(content: &[u8]) -> Result<String, usize> {
    let valid = content.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let valid = valid.split('\0').next().unwrap_or(valid);
    if valid.len() == content.len() {
        Ok(valid.to_owned())
    } else {
        let lines = syntax::split_lines(valid);
        Err(lines.count())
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
