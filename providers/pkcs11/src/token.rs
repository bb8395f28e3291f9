//! A token, which is found by its label and opened with its PIN.

use std::path::PathBuf;
use std::sync::Mutex;

use cryptoki::context::Pkcs11;
use cryptoki::error::{Error, RvError as Code};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::RawAuthPin;
use nodeseal::keyring::WayError;
use nodeseal::secret::SecretBytes;

use crate::fault::fault;
use crate::module::{self, lock};
use crate::refusal::{PinRefusal, Record};

#[derive(Debug)]
pub(crate) struct Token {
    module: PathBuf,
    label: String,
    /// The PIN, or the answer with which the token refused it.
    pin: Mutex<Result<RawAuthPin, PinRefusal>>,
    /// The reason why the last call did not log in. It has its own lock, because a call that hangs holds `pin`.
    pub(crate) refusal: Mutex<Option<PinRefusal>>,
    record: PathBuf,
}

impl Token {
    pub(crate) fn new(module: PathBuf, label: String, pin: &SecretBytes, record: PathBuf) -> Self {
        let pin = RawAuthPin::new(Box::new(pin.expose().to_vec()));
        Self { module, label, pin: Mutex::new(Ok(pin)), refusal: Mutex::default(), record }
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
        let known = pin.as_ref().map_err(|refusal| self.refused(*refusal))?;
        let record =
            Record::open(&self.record)?.ok_or_else(|| self.refused(PinRefusal::Recorded))?;
        *lock(&self.refusal) = None;
        let module = module::load(&self.module)?;
        let (slot, token) = self.slot(&module)?;
        // Even with a record: other nodes may have used up the other tries.
        if token.user_pin_final_try() {
            return Err(self.refused(PinRefusal::LastTry));
        }
        let session = open(&module, slot).map_err(fault)?;
        match session.login_with_raw(UserType::User, known) {
            // A login is process-wide and lasts until the last session is closed.
            Ok(()) | Err(Error::Pkcs11(Code::UserAlreadyLoggedIn, _)) => Ok(session),
            Err(error @ Error::Pkcs11(code, _)) => {
                let refusal = PinRefusal::of(code).ok_or_else(|| fault(error))?;
                *pin = Err(refusal);
                let refused = self.refused(refusal);
                // A locked token has not looked at the PIN, which may be right.
                Err(match (refusal != PinRefusal::Locked).then(|| record.refuse()) {
                    Some(Err(error)) => {
                        WayError::Refused(format!("{refusal}; not recorded: {error}"))
                    }
                    _ => refused,
                })
            }
            Err(error) => Err(fault(error)),
        }
    }

    fn refused(&self, refusal: PinRefusal) -> WayError {
        *lock(&self.refusal) = Some(refusal);
        WayError::Refused(match refusal {
            PinRefusal::Locked | PinRefusal::LastTry => refusal.to_string(),
            _ => format!("{refusal}, then remove {}", self.record.display()),
        })
    }

    fn slot(&self, module: &Pkcs11) -> Result<(Slot, TokenInfo), WayError> {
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
            (Some(found), None) => Ok(found),
        }
    }
}
