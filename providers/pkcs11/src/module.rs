//! PKCS#11 modules: libraries that this process loads once.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError as Code};
use nodeseal::keyring::WayError;

use crate::fault::fault;

/// The modules by their paths. They are neither finalized nor unloaded: somebody else in the process may use them.
static MODULES: Mutex<BTreeMap<PathBuf, Arc<Mutex<Option<Pkcs11>>>>> = Mutex::new(BTreeMap::new());

/// Returns the module, initialized.
pub(crate) fn load(path: &Path) -> Result<Pkcs11, WayError> {
    let entry = Arc::clone(lock(&MODULES).entry(path.to_owned()).or_default());
    // Initialization need not be thread-safe. Each module has its own lock, so one that hangs does not block the
    // others.
    let mut loaded = lock(&entry);
    let module = match &*loaded {
        Some(module) => module.clone(),
        None => loaded.insert(Pkcs11::new(path).map_err(fault)?).clone(),
    };
    // Initialize every time, because other code may have finalized the module.
    match module.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
        Ok(()) | Err(Error::Pkcs11(Code::CryptokiAlreadyInitialized, _)) => Ok(module),
        Err(error) => Err(fault(error)),
    }
}

/// Locks a value that is intact even if a thread panicked.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
