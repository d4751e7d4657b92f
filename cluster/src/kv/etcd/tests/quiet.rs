//! A cluster in which nothing changes, in simulated time. The mock has the rule of current etcd
//! versions: a watch that starts at a future revision gets no progress notification.

use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use m3_io::net::{PolledStream, TcpListener};
use m3_io::sim::World;
use prost::Message;

use super::super::grpc::frame;
use super::super::proto::{Header, WatchRequest, WatchRequestKind, WatchResponse};
use super::*;

const ADDRESS: &str = "127.0.0.1:2379";
const REVISION: i64 = 7;

async fn serve(listener: TcpListener, watches: Rc<Cell<u32>>) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let mut connection = h2::server::handshake(PolledStream::new(stream)).await.unwrap();
        while let Some(Ok((request, head))) = connection.accept().await {
            let is_watch = request.uri().path().ends_with("/Watch");
            watches.update(|count| count + u32::from(is_watch));
            spawn(respond(is_watch, request.into_body(), head));
        }
    }
}

async fn respond(is_watch: bool, mut requests: RecvStream, mut head: SendResponse<Bytes>) {
    let mut responses = head.send_response(http::Response::new(()), false).unwrap();
    let mut start = 0;
    while let Some(Ok(message)) = requests.data().await {
        if !is_watch {
            let empty = RangeResponse { header: Some(Header { revision: REVISION }), kvs: vec![] };
            return responses.send_data(frame(&empty), true).unwrap();
        }

        match WatchRequest::decode(&message[5..]).unwrap().kind.unwrap() {
            WatchRequestKind::Create(create) => start = create.start_revision,
            WatchRequestKind::Progress(_) if start > REVISION => continue,
            WatchRequestKind::Progress(_) => {}
        }
        responses.send_data(frame(&WatchResponse::default()), false).unwrap();
    }
}

#[test]
fn a_quiet_etcd_is_followed_without_a_break() {
    let world = World::new(0);
    let watches = Rc::default();
    let is_done = Rc::new(Cell::new(false));
    let counted = Rc::clone(&watches);
    let done = Rc::clone(&is_done);

    world.enter(|| {
        world.spawn(async move {
            let listener = TcpListener::bind(ADDRESS.parse().unwrap(), Default::default());
            spawn(serve(listener.unwrap(), counted));
            let kv = EtcdKv::connect(Options::new(&[ADDRESS]).unwrap());
            for _ in 0..3000 {
                sleep(Duration::from_millis(100)).await;
                assert!(kv.sync_error().is_none(), "{:?}", kv.sync_error());
            }
            done.set(true);
        });
        world.run(|| !is_done.get());
    });

    assert!(is_done.get());
    assert_eq!(watches.get(), 1);
}
