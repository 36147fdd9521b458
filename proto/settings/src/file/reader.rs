//! Reads the settings file and the YAML file.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use encoding_rs::{DecoderResult, UTF_8};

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
    decode(&content).map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))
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

/// Decodes UTF-8, or the encoding that a byte order mark names, and removes that mark. The error
/// names the first invalid line.
fn decode(content: &[u8]) -> Result<String, String> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(content.len());
    let mut text = String::with_capacity(capacity.unwrap_or_default());
    let (result, _read) = decoder.decode_to_string_without_replacement(content, &mut text, true);

    let last_line = |text: &str| syntax::split_lines(text).count();
    // No setting contains this character, and a parser could take it for the end of the file.
    if let Some((before, _after)) = text.split_once('\0') {
        return Err(format!("line {} contains a zero byte", last_line(before)));
    }
    if result != DecoderResult::InputEmpty {
        let encoding = decoder.encoding().name();
        return Err(format!("line {} is not text in {encoding}", last_line(&text)));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    #[test]
    fn a_byte_order_mark_selects_the_encoding_and_is_removed() {
        let text = "A=é\u{fffd}\u{1f600}\r\n";
        let marked = format!("\u{feff}{text}");
        for content in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&content).unwrap(), text);
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn a_malformed_file_is_refused_with_its_line() {
        let two_lines = utf16("\u{feff}A=1\nB=", u16::to_le_bytes);
        for (content, expected) in [
            (b"A=\xef\xbf\xbd\r\n\r\nB=caf\xe9\n".to_vec(), "line 3 is not text in UTF-8"),
            (b"\xef\xbb".to_vec(), "line 1 is not text in UTF-8"),
            ([two_lines.clone(), vec![b'2']].concat(), "line 2 is not text in UTF-16LE"),
            ([two_lines, vec![0x00, 0xd8, b'2', 0]].concat(), "line 2 is not text in UTF-16LE"),
            (utf16("A=1\n", u16::to_le_bytes), "line 1 contains a zero byte"),
            (b"A=1\nB=\0\n\xff".to_vec(), "line 2 contains a zero byte"),
        ] {
            assert_eq!(decode(&content).unwrap_err(), expected);
        }
    }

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
