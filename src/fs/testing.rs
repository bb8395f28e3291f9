//! Help for tests that wrap a file system.

/// Implements the named methods of `Fs` by calling those of a field: `forward!(disk: rename, remove)`.
macro_rules! forward {
    ($disk:tt: $($name:ident),+) => { $(forward!($disk.$name);)+ };
    ($disk:tt.create_new) => { forward!($disk.create_new(path) -> Box<dyn $crate::fs::File>); };
    ($disk:tt.open_read) => { forward!($disk.open_read(path) -> Box<dyn $crate::fs::File>); };
    ($disk:tt.open_write) => { forward!($disk.open_write(path) -> Box<dyn $crate::fs::File>); };
    ($disk:tt.rename) => { forward!($disk.rename(from, to) -> ()); };
    ($disk:tt.remove) => { forward!($disk.remove(path) -> ()); };
    ($disk:tt.sync_dir) => { forward!($disk.sync_dir(dir) -> ()); };
    ($disk:tt.create_dir) => { forward!($disk.create_dir(dir) -> ()); };
    ($disk:tt.list) => { forward!($disk.list(dir) -> Vec<std::ffi::OsString>); };
    ($disk:tt.try_lock) => { forward!($disk.try_lock(path) -> Option<Box<dyn $crate::fs::Lock>>); };
    ($disk:tt.try_lock_open) => { forward!($disk.try_lock_open(path) -> Option<Box<dyn $crate::fs::Lock>>); };
    ($disk:tt.available) => { forward!($disk.available(dir) -> Option<u64>); };
    ($disk:tt.id_of) => { forward!($disk.id_of(path) -> Option<$crate::fs::FileId>); };
    ($disk:tt.$name:ident($($path:ident),+) -> $result:ty) => {
        fn $name(&self, $($path: &std::path::Path),+) -> std::io::Result<$result> {
            self.$disk.$name($($path),+)
        }
    };
}
pub(crate) use forward;
