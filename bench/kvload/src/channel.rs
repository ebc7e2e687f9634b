//! A gRPC connection.

use futures_util::Stream;
use prost::Message;
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

#[derive(Clone)]
pub struct Channel(Grpc<tonic::transport::Channel>);

impl Channel {
    /// It connects with the first call, and again after a failure.
    pub fn connect(endpoint: &str) -> Result<Self, Status> {
        let url = format!("http://{}", endpoint.trim_start_matches("http://"));
        let endpoint = Endpoint::from_shared(url).map_err(|e| Status::invalid_argument(e.to_string()))?;
        Ok(Self(Grpc::new(endpoint.connect_lazy())))
    }

    pub async fn call<R: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        request: impl Message + 'static,
    ) -> Result<R, Status> {
        self.ready().await?;
        let path = path.parse().expect("a valid path");
        let reply = self.0.unary(Request::new(request), path, ProstCodec::default());
        Ok(reply.await?.into_inner())
    }

    pub async fn stream<M: Message + Default + 'static>(
        &mut self,
        path: &'static str,
        requests: impl Stream<Item = M> + Send + 'static,
    ) -> Result<Streaming<M>, Status> {
        self.ready().await?;
        let path = path.parse().expect("a valid path");
        let replies = self
            .0
            .streaming(Request::new(requests), path, ProstCodec::default());
        Ok(replies.await?.into_inner())
    }

    async fn ready(&mut self) -> Result<(), Status> {
        self.0
            .ready()
            .await
            .map_err(|e| Status::unavailable(e.to_string()))
    }
}
