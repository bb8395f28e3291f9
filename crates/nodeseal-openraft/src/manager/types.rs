//! The manager's bounds on openraft's type configuration.

use core::error::Error;
use core::future::Future;

use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::responder::Responder;
use openraft::raft::{ClientWriteResponse, ClientWriteResult};
use openraft::{OptionalSend, Raft, RaftTypeConfig};

use crate::{ClusterCommand, ClusterOutcome};

type Written<C> = Result<
    ClientWriteResponse<C>,
    RaftError<
        <C as RaftTypeConfig>::NodeId,
        ClientWriteError<<C as RaftTypeConfig>::NodeId, <C as RaftTypeConfig>::Node>,
    >,
>;

/// An openraft type configuration that works with a [`Manager`](crate::Manager).
///
/// It is implemented for every configuration that meets two conditions:
///
/// - `D` can be built from a [`ClusterCommand`], and `R` can hold a [`ClusterOutcome`]. They are
///   exactly these types unless the application replicates more.
/// - The responder returns the reply to the caller, as openraft's own does.
pub trait ClusterTypes:
    RaftTypeConfig<D: From<ClusterCommand>, R: Into<Option<ClusterOutcome>>>
{
    /// Calls [`Raft::client_write`].
    #[doc(hidden)]
    fn client_write(raft: &Raft<Self>, data: Self::D)
    -> impl Future<Output = Written<Self>> + Send;
}

impl<C, E> ClusterTypes for C
where
    C: RaftTypeConfig<D: From<ClusterCommand>, R: Into<Option<ClusterOutcome>>>,
    <C::Responder as Responder<C>>::Receiver:
        Future<Output = Result<ClientWriteResult<C>, E>> + OptionalSend,
    E: Error + OptionalSend,
{
    async fn client_write(raft: &Raft<C>, data: C::D) -> Written<C> {
        raft.client_write(data).await
    }
}
