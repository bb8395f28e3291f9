//! Handing over a key on standard output.

use core::time::Duration;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;
use std::time::Instant;

use nodeseal::console::close_to_others;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread};

use super::{SPARE, not_saved};
use crate::fail::{Failure, Result};

/// The time that a reader has to take the key. It is limited, because some read only after the command has ended.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time in which a socket's reader may still show that it has taken only earlier output.
const GRACE: Duration = Duration::from_millis(250);

/// Writes to standard output: durably to a file that only its owner can read, and to a pipe so that the reader has
/// taken it.
pub(super) fn write(line: &[u8]) -> Result<()> {
    let failed = || Failure::io(Path::new("standard output"));
    let mut out = io::stdout().as_fd().try_clone_to_owned().map(File::from).map_err(failed())?;
    // A closed standard output is reopened as /dev/null at startup.
    let null = fs::metadata("/dev/null").map(|null| null.rdev()).ok();
    let found = out.metadata().map_err(failed())?;
    if Some(found.rdev()) == null {
        let why = "standard output is closed or redirected to /dev/null, so the key would be lost: \
             write it to a file";
        return Err(Failure::Refused(why.to_owned()));
    }
    let kind = found.file_type();
    close_to_others(&out).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => {
            not_saved("standard output is a file that cannot be closed to other users")
        }
        _ => failed()(error),
    })?;
    let watch = Watch::new(&out, kind.is_socket());
    out.write_all(line).map_err(failed())?;
    if kind.is_file() {
        out.sync_all().map_err(failed())?;
    }
    if kind.is_fifo() || kind.is_socket() {
        match was_read(&out, kind.is_fifo(), &watch).map_err(failed())? {
            Some(true) => {}
            Some(false) => {
                return Err(not_saved("the program on standard output ended without reading"));
            }
            None => tell!(
                "warning: the new key may not have been read from standard output yet, but is \
                 used from now on: make sure that it is saved, and prefer the option that runs \
                 the receiving command (see --help)"
            ),
        }
    }
    if !kind.is_char_device() {
        // For the file's name, or what the reader has written so far.
        rustix::fs::sync();
    }
    Ok(())
}

/// Waits until the reader of a pipe or a socket has taken everything or is gone. Returns `None` if neither is seen.
fn was_read(out: &File, is_pipe: bool, watch: &Watch) -> io::Result<Option<bool>> {
    // Elsewhere, the writing end of a pipe always looks empty.
    if !cfg!(target_os = "linux") {
        return Ok(None);
    }
    let (mut end, mut is_taken) = (Instant::now() + PATIENCE, false);
    while Instant::now() < end {
        let events = wait(out, PollFlags::empty(), 5)?;
        // Counted after the poll, because the reader may take the key and end at any moment.
        if is_pipe && ioctl_fionread(out)? <= SPARE {
            return Ok(Some(true));
        }
        if events.intersects(PollFlags::ERR | PollFlags::HUP) {
            // A socket that is closed with unread data resets the connection.
            return Ok(Some(!is_pipe && !events.contains(PollFlags::ERR)));
        }
        if !is_taken && watch.has_fired() {
            (end, is_taken) = (Instant::now() + GRACE, true);
        }
    }
    Ok(is_taken.then_some(true))
}

fn wait(file: &impl AsFd, events: PollFlags, millis: i32) -> io::Result<PollFlags> {
    let mut watched = [PollFd::new(file, events)];
    match poll(&mut watched, Some(&Timespec { tv_sec: 0, tv_nsec: (millis * 1_000_000).into() })) {
        Ok(_) | Err(Errno::INTR) => Ok(watched[0].revents()),
        Err(error) => Err(error.into()),
    }
}

/// A watch on a socket, whose writer Linux wakes when the reader has taken a whole write. Asking for the length of the
/// queue would need unsafe code.
struct Watch(Option<OwnedFd>);

impl Watch {
    #[cfg(target_os = "linux")]
    fn new(out: &File, is_socket: bool) -> Self {
        use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

        let watch = || {
            let watch = epoll::create(CreateFlags::CLOEXEC).ok()?;
            epoll::add(&watch, out, EventData::new_u64(0), EventFlags::OUT | EventFlags::ET)
                .ok()?;
            // The first event says only that the socket is writable.
            let mut first = [core::mem::MaybeUninit::uninit()];
            epoll::wait(&watch, &mut first, Some(&Timespec::default())).ok()?;
            Some(watch)
        };
        Self(is_socket.then(watch).flatten())
    }

    #[cfg(not(target_os = "linux"))]
    const fn new(_: &File, _: bool) -> Self {
        Self(None)
    }

    fn has_fired(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|watch| wait(watch, PollFlags::IN, 0).is_ok_and(|it| !it.is_empty()))
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::thread;

    use super::*;

    #[test]
    fn a_reader_that_takes_only_earlier_output_has_not_read_the_key() {
        let attempt = |_| {
            let (mut reader, writer) = UnixStream::pair().unwrap();
            let mut out = File::from(OwnedFd::from(writer));
            out.write_all(b"earlier").unwrap();
            let watch = Watch::new(&out, true);
            out.write_all(b"key").unwrap();
            reader.read_exact(&mut [0; 7]).unwrap();
            thread::spawn(move || {
                thread::sleep(GRACE / 2);
                drop(reader);
            });
            was_read(&out, false, &watch).unwrap() == Some(false)
        };
        // On a busy machine, the reader may end too late.
        assert!((0..20).any(attempt));
    }
}
