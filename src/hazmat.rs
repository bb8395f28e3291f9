//! Raw primitives that the caller must use safely: a repeated nonce reveals both plaintexts.
//!
//! They exist for interoperability, differential tests and benchmarks. Normal use of the crate never needs them.

use crate::crypto::kernel::Kernel;
use crate::crypto::{secretbox, sha256};
use crate::error::Result;
use crate::secret::SecretKey;

/// Encrypts `data` in place with NaCl's XSalsa20-Poly1305 and returns the tag.
///
/// # Security
///
/// A nonce must never be used twice with one key.
///
/// # Examples
///
/// ```
/// use nodeseal::hazmat;
/// use nodeseal::secret::SecretKey;
///
/// let key = SecretKey::init(|k| k.fill(1));
/// let mut data = *b"attack at dawn";
/// let tag = hazmat::secretbox_seal(&key, &[2; 24], &mut data);
/// hazmat::secretbox_open(&key, &[2; 24], &tag, &mut data)?;
/// assert_eq!(&data, b"attack at dawn");
/// # Ok::<(), nodeseal::Error>(())
/// ```
pub fn secretbox_seal(key: &SecretKey, nonce: &[u8; 24], data: &mut [u8]) -> [u8; 16] {
    secretbox::seal(key.expose(), nonce, data)
}

/// Decrypts the output of [`secretbox_seal`] in place.
///
/// # Errors
///
/// Fails with [`Error::Unauthentic`](crate::Error::Unauthentic) if the tag does not match. `data` is then unchanged.
pub fn secretbox_open(
    key: &SecretKey,
    nonce: &[u8; 24],
    tag: &[u8; 16],
    data: &mut [u8],
) -> Result<()> {
    key.check()?;
    secretbox::open(key.expose(), nonce, tag, data)
}

/// Returns the SHA-256 hash of a secret, and leaves no copy of the secret on the stack.
///
/// # Security
///
/// The hash lets anyone test guesses, so it reveals a secret that can be guessed.
///
/// # Examples
///
/// ```
/// assert_eq!(nodeseal::hazmat::sha256(b"abc")[..4], [0xba, 0x78, 0x16, 0xbf]);
/// ```
#[must_use]
pub fn sha256(secret: &[u8]) -> [u8; 32] {
    sha256::digest(&[secret])
}

/// Returns the kernel that seals and opens on this machine: `avx512`, `avx512-integers`, `avx512f`, `avx2`,
/// `avx2-integers` or `portable`. In a build with `--cfg nodeseal_kernel="rustcrypto"`, it is `rustcrypto`.
#[must_use]
#[doc(alias = "backend")]
pub fn kernel() -> &'static str {
    Kernel::current().name()
}

/// Returns a human-readable description of the processor, and of why [`kernel`] was chosen for it.
///
/// The choice is made once, from what the processor reports about itself, so it is the same at every start unless a
/// kernel [fails its self-test](failed_kernel).
#[must_use]
pub fn kernel_reason() -> String {
    Kernel::current().reason()
}

/// Returns the kernel that was selected for this machine but failed its self-test, if any.
///
/// Before its first use in a process, a kernel for AVX2 or AVX-512 must reproduce known answers. If it does not, the
/// portable kernel takes its place. Report that to the operator: it shows a fault in processor, compiler or kernel.
///
/// # Examples
///
/// ```
/// use nodeseal::hazmat;
///
/// if hazmat::failed_kernel().is_some() {
///     eprintln!("warning: {}", hazmat::kernel_reason());
/// }
/// ```
#[must_use]
pub fn failed_kernel() -> Option<&'static str> {
    Kernel::failed().map(Kernel::name)
}

/// Returns the kernels that this machine can run, fastest first.
#[doc(hidden)]
pub fn kernels() -> impl Iterator<Item = &'static str> {
    Kernel::available().map(Kernel::name)
}

/// Runs `call` while this thread seals and opens on the kernel `name`, if the machine has it. This is for tests,
/// fuzzing and measurements, which must reach all of them. Only in builds with `--cfg nodeseal_kernel="each"`.
#[cfg(any(nodeseal_kernel = "each", nodeseal_ct))]
#[doc(hidden)]
pub fn on_kernel<T>(name: &str, call: impl FnOnce() -> T) -> Option<T> {
    let kernel = Kernel::available().find(|kernel| kernel.name() == name)?;
    Some(crate::crypto::kernel::force::on(kernel, call))
}

#[cfg(nodeseal_ct)]
mod ct;
#[cfg(nodeseal_ct)]
#[doc(hidden)]
pub use ct::*;
