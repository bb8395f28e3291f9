//! Private functions that the fuzz targets call. Not part of the API.

use crate::error::{Place, Result};
use crate::secret::{SecretBytes, SecretKey};
use crate::swarm::{Finding, Findings, Objects, Record, Replay};

/// Opens a Swarm record.
///
/// # Errors
///
/// Fails if the record cannot be parsed or opened.
pub fn swarm_record(message: &[u8], key: Option<&SecretKey>) -> Result<SecretBytes> {
    Record::parse(message)?.open(key)
}

/// Loads a snapshot's objects, applies `requests`, and returns the objects and the findings.
#[must_use]
pub fn swarm_objects(snapshot: &[u8], requests: &[&[u8]]) -> (Objects, Vec<Finding>) {
    let (mut objects, mut findings) = (Objects::default(), Findings::default());
    objects.load(snapshot, &Place::default(), &mut findings);
    for request in requests {
        objects.apply(request, &Place::default(), &mut findings);
    }
    (objects, findings.finish())
}
