//! The client against simulated servers.

use super::*;
use m3_io::net::{Options, TcpListener};
use m3_io::sim::{HostId, World};
use m3_io::{blocking, file, spawn_join};

/// Responds with each of the `statuses` once, and then with 503.
async fn serve(host: HostId, statuses: Vec<u16>) {
    let listener = TcpListener::bind((host.ip(), 80).into(), Options::default()).unwrap();
    for status in statuses.into_iter().chain(std::iter::repeat(503)) {
        let (stream, _) = listener.accept().await.unwrap();
        stream.read(Vec::with_capacity(READ_BYTES)).await.0.unwrap();

        let response = format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n");
        stream.write_all(response.into_bytes()).await.0.unwrap();
    }
}

#[test]
fn new_connections_stay_with_an_address_until_its_server_fails() {
    let world = World::with_hosts(1, 3);
    world.enter(|| {
        world.spawn_on(HostId(1), serve(HostId(1), vec![201; 3]));
        world.spawn_on(HostId(2), serve(HostId(2), vec![202; 3]));

        let test = spawn_join(async {
            blocking::create_dir_all("/etc").unwrap();
            let hosts = "10.0.0.2 app\n10.0.0.3 app\n";
            file::replace_file("/etc/hosts", hosts.into()).await.unwrap();

            let client = Client::new("http://app".parse().unwrap(), None);
            let request = ClientRequest { method: "GET", path: "", headers: &[], body: &[] };
            for expected in [201, 201, 201, 503, 202, 202] {
                let response = client.send(request, None, IDLE_MAX).await.unwrap();
                assert_eq!(response.head.status, expected);
            }
        });
        world.run(|| !test.is_finished());
    });
}
