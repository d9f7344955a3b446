//! A real listener in a process that runs out of file descriptors.

use std::fs::File;
use std::net::TcpStream;

use mtaio::{Accept, Network};
use mtaio_test::process::rerun_with_few_descriptors;

const EMFILE: i32 = 24;

async fn accept_without_descriptors_and_again(rt: impl Network) {
    let listener = rt.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();

    let files = Vec::from_iter((0..64).map_while(|_| File::open("/dev/null").ok()));
    let error = listener.accept().await.err().expect("no descriptor should be free");
    assert_eq!(error.raw_os_error(), Some(EMFILE));

    drop(files);
    let (_, peer) = listener.accept().await.unwrap();
    assert_eq!(peer, client.local_addr().unwrap());
}

#[test]
fn a_listener_accepts_again_once_a_descriptor_is_free() {
    if rerun_with_few_descriptors("a_listener_accepts_again_once_a_descriptor_is_free") {
        return;
    }

    mtaio_tokio::block_on(accept_without_descriptors_and_again).unwrap();
    mtaio_smol::block_on(accept_without_descriptors_and_again).unwrap();
}
