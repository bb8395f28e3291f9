//! A token, which is found by its label and opened with its PIN.

use std::path::PathBuf;
use std::sync::Mutex;

use cryptoki::context::Pkcs11;
use cryptoki::error::{Error, RvError as Code};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::Slot;
use cryptoki::types::RawAuthPin;
use nodeseal::keyring::WayError;
use nodeseal::secret::SecretBytes;

use crate::fault::fault;
use crate::module::{self, lock};

#[derive(Debug)]
pub(crate) struct Token {
    module: PathBuf,
    label: String,
    /// The PIN, or the answer with which the token refused it.
    pin: Mutex<Result<RawAuthPin, Code>>,
}

impl Token {
    pub(crate) fn new(module: PathBuf, label: &str, pin: &SecretBytes) -> Self {
        let pin = RawAuthPin::new(Box::new(pin.expose().to_vec()));
        Self { module, label: label.to_owned(), pin: Mutex::new(Ok(pin)) }
    }

    /// Opens a session in which the user is logged in.
    ///
    /// Every call has a session of its own: no two threads may use one, and it ends when its token is removed.
    pub(crate) fn open(
        &self,
        open: fn(&Pkcs11, Slot) -> cryptoki::error::Result<Session>,
    ) -> Result<Session, WayError> {
        // Locked until the token has answered: a wrong PIN is tried once, not once by each thread.
        let mut pin = lock(&self.pin);
        let known = pin.as_ref().map_err(|code| refused(*code))?;
        let module = module::load(&self.module)?;
        let session = open(&module, self.slot(&module)?).map_err(fault)?;
        match session.login_with_raw(UserType::User, known) {
            // A login is process-wide and lasts until the last session is closed.
            Ok(()) | Err(Error::Pkcs11(Code::UserAlreadyLoggedIn, _)) => Ok(session),
            Err(Error::Pkcs11(
                code @ (Code::PinExpired
                | Code::PinIncorrect
                | Code::PinInvalid
                | Code::PinLenRange
                | Code::PinLocked),
                _,
            )) => {
                *pin = Err(code);
                Err(refused(code))
            }
            Err(error) => Err(fault(error)),
        }
    }

    fn slot(&self, module: &Pkcs11) -> Result<Slot, WayError> {
        let label = &self.label;
        let slots = module.get_slots_with_token().map_err(fault)?;
        let mut labeled = slots.into_iter().filter_map(|slot| {
            // Fails if the token has just been removed.
            let token = module.get_token_info(slot).ok()?;
            (token.label() == label).then_some((slot, token))
        });
        match (labeled.next(), labeled.next()) {
            (None, _) => Err(WayError::Gone(format!("no token is labeled {label:?}: connect it"))),
            (Some(_), Some(_)) => {
                Err(WayError::Refused(format!("several tokens are labeled {label:?}")))
            }
            // A process in a restart loop would otherwise lock the token.
            (Some((_, token)), None) if token.user_pin_final_try() => {
                let why = "one more wrong PIN would lock the token: log in by hand first";
                Err(WayError::Refused(why.to_owned()))
            }
            (Some((slot, _)), None) => Ok(slot),
        }
    }
}

fn refused(code: Code) -> WayError {
    let next = "it is not tried again, to avoid a lockout: create a provider with the correct PIN";
    WayError::Refused(format!("the token refused the PIN with {code:?}; {next}"))
}
