//! The user, password and TLS flags shared by all commands that connect to a cluster.

use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use clap::Args;
use sunstar_client::{Access, ClientTls};

/// The environment variable for the password. There is no flag, because other users can read command lines.
pub const PASSWORD_VARIABLE: &str = "SUNSTAR_PASSWORD";
/// The environment variable for the user name.
pub const USER_VARIABLE: &str = "SUNSTAR_USER";
/// The maximum password length in bytes. A password must fit in a native client's handshake.
const PASSWORD_BYTES_MAX: usize = 2_048;

#[derive(Debug, Args)]
#[command(next_help_heading = "Access options")]
#[expect(
    missing_docs,
    reason = "clap would show it as the help of each command that has these flags"
)]
pub struct AccessFlags {
    /// The user to connect as [default: default].
    #[arg(long, global = true, env = USER_VARIABLE, value_name = "NAME")]
    user: Option<String>,
    /// A file that holds the password; or set `SUNSTAR_PASSWORD`.
    #[arg(long, global = true, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Connect with TLS, and trust the system's authorities.
    #[arg(long, global = true)]
    tls: bool,
    /// Connect with TLS, and trust the authorities in this PEM file.
    #[arg(long, global = true, env = "SUNSTAR_CACERT", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Connect with TLS, and show this client certificate.
    #[arg(long, global = true, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// The key of --cert, unless it is in the same file.
    #[arg(long, global = true, value_name = "FILE")]
    key: Option<PathBuf>,
}

impl AccessFlags {
    /// Loads the password and certificate files that the flags name.
    ///
    /// # Errors
    /// Which file cannot be used, and why.
    pub fn load_access(&self) -> Result<Access, String> {
        let password = read_password(self.password_file.as_deref())?;
        let access = access_from_credentials(self.user.as_deref(), password);
        let own = self.cert.as_deref().map(|cert| (cert, self.key.as_deref().unwrap_or(cert)));
        let tls = match &self.cacert {
            _ if own.is_none() && self.key.is_some() => return Err("--key needs --cert".to_owned()),
            Some(ca) => ClientTls::from_files(ca, own),
            None if self.tls || own.is_some() => ClientTls::from_system(own),
            None => return Ok(access),
        };
        Ok(access.with_tls(tls.map_err(|error| error.to_string())?))
    }
}

/// Builds an `Access`, with credentials if a user or a password is given.
pub fn access_from_credentials(user: Option<&str>, password: Option<Vec<u8>>) -> Access {
    if user.is_none() && password.is_none() {
        return Access::default();
    }
    Access::default().with_user(user.unwrap_or("default"), password.unwrap_or_default())
}

/// Reads the password from `file`, or else from the environment, without the line ending.
///
/// # Errors
/// If there is no single line. An empty password is an error: a secret that failed to arrive must not leave a node open.
pub fn read_password(file: Option<&Path>) -> Result<Option<Vec<u8>>, String> {
    let (source, bytes) = match (file, std::env::var_os(PASSWORD_VARIABLE)) {
        (Some(path), _) => {
            let (source, mut bytes) =
                (format!("the password file `{}`", path.display()), Vec::new());
            let read = File::open(path)
                .and_then(|file| file.take(4 * PASSWORD_BYTES_MAX as u64).read_to_end(&mut bytes));
            read.map_err(|error| format!("{source} cannot be read: {error}"))?;
            (source, bytes)
        }
        (None, Some(value)) => (PASSWORD_VARIABLE.to_owned(), value.into_vec()),
        (None, None) => return Ok(None),
    };
    parse_single_line(&bytes)
        .map(Some)
        .ok_or_else(|| format!("{source} must hold one line of 1 to {PASSWORD_BYTES_MAX} bytes"))
}

fn parse_single_line(bytes: &[u8]) -> Option<Vec<u8>> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?.into_bytes(),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?.into_bytes(),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => rest.to_vec(),
    };
    let mut lines = text.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.is_empty());
    // Ignore whitespace-only lines, which templates leave behind, unless one is the only line.
    let mut written = lines.clone().filter(|line| !line.trim_ascii().is_empty());
    let line = written.next().or_else(|| lines.next().filter(|_| lines.next().is_none()))?;
    (line.len() <= PASSWORD_BYTES_MAX && written.next().is_none()).then(|| line.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_one_line_however_it_was_saved() {
        for saved in [&b"a b"[..], b"a b\n\n", b"\xef\xbb\xbfa b\r\n", b"\xff\xfea\0 \0b\0\r\0\n\0"]
        {
            assert_eq!(parse_single_line(saved).unwrap(), b"a b");
        }
        assert_eq!(parse_single_line(b"\t\n a b \n  \r\n").unwrap(), b" a b ");
        assert_eq!(parse_single_line(b"  \n").unwrap(), b"  ");
        for saved in [&b""[..], b"\n", b" \n ", b"a\nb", &[b'a'; 2_049]] {
            assert_eq!(parse_single_line(saved), None);
        }
    }
}
