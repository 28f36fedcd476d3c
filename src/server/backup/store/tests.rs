//! Tests of stores that are slow, fail or disappear.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use object_store::aws::AmazonS3Builder;

use super::*;
use crate::progress::{now, sleep_until};

/// How many slow steps a transfer takes. Together they exceed the shortest timeout, of which each takes a thirtieth.
const STEPS: usize = 36;

fn slow_step() {
    sleep_until(now() + Duration::from_millis(100));
}

/// Returns a store with the shortest timeout, whose server passes each request's number and first line to `answer`.
fn store_with_server(answer: fn(usize, &str, &mut BufReader<TcpStream>)) -> Store {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let serve = move || {
        for (number, mut stream) in listener.incoming().flatten().map(BufReader::new).enumerate() {
            let lines = stream.by_ref().lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
            answer(number, &head[0], &mut stream);
        }
    };
    std::thread::Builder::new().spawn(serve).unwrap();
    let builder = crate::bucket::configure(Vec::new(), AmazonS3Builder::with_config);
    let builder = builder.with_endpoint(endpoint).with_allow_http(true).with_bucket_name("b");
    let bucket = Arc::new(builder.with_skip_signature(true).build().unwrap());
    let opened = Store::open(".", &RetryPolicy::with_timeout(Duration::ZERO)).unwrap();
    Store { backend: bucket.clone(), bucket: Some(bucket), directory: None, ..opened }
}

fn send_head(stream: &mut BufReader<TcpStream>, length: usize) {
    let fields = "ETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nConnection: close";
    let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n{fields}\r\n\r\n");
    stream.get_mut().write_all(head.as_bytes()).unwrap();
}

fn send_page(stream: &mut BufReader<TcpStream>, number: usize, token: &str) {
    let page = format!(
        "<ListBucketResult><Contents><Key>{}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>\
         </Contents><NextContinuationToken>{token}</NextContinuationToken></ListBucketResult>",
        file_name(number as u64)
    );
    send_head(stream, page.len());
    stream.get_mut().write_all(page.as_bytes()).unwrap();
}

#[test]
fn a_listing_may_outlast_the_timeout_but_not_repeat_a_page() {
    let store = store_with_server(|number, _, stream| {
        slow_step();
        send_page(stream, number, &"x".repeat(STEPS - 1 - number));
    });
    assert_eq!(store.list().unwrap().found_file_count, STEPS as u64);
    let store = store_with_server(|number, _, stream| send_page(stream, number, "x"));
    assert!(store.list().is_err_and(|it| it.text.contains("repeats a page")));
}

#[test]
fn a_download_may_outlast_the_timeout_while_another_waits_for_the_link() {
    let store = store_with_server(|number, _, stream| {
        send_head(stream, STEPS);
        for _ in 0..STEPS {
            (number == 0).then(slow_step);
            stream.get_mut().write_all(b"x").unwrap();
        }
    });
    for (download, _) in crate::downloads::download_files(&store, 0..2, drop) {
        assert_eq!(download.unwrap().stored_bytes, STEPS as u64);
    }
}

#[test]
fn an_upload_may_outlast_the_timeout() {
    // The upload must far exceed the sockets' buffers, which hide its progress.
    const STEP_BYTES: usize = 2 << 20;
    let store = store_with_server(|_, _, stream| {
        for _ in 0..STEPS {
            slow_step();
            stream.read_exact(&mut vec![0; STEP_BYTES]).unwrap();
        }
        send_head(stream, 0);
    });
    let bytes = vec![0; STEPS * STEP_BYTES];
    store.request("write", move |store, it| store.put_if_absent(it, 0, &bytes)).unwrap();
}

#[test]
fn a_deletion_needs_no_bulk_call() {
    let store = store_with_server(|_, request, stream| {
        assert!(request.starts_with("DELETE /b/0000000000.backup"), "{request}");
        send_head(stream, 0);
    });
    store.delete_objects(1).unwrap();
}

#[test]
fn stalled_or_conflicting_upload_is_retried() {
    let opened = Store::open(".", &RetryPolicy::with_timeout(Duration::MAX)).unwrap();
    let backend = Arc::new(object_store::memory::InMemory::new());
    let store = Store { backend, directory: None, ..opened };
    let is_transient =
        [true, false].map(|it| store.get(&Attempt::for_test(), 0, it).unwrap_err().is_transient());
    assert_eq!(is_transient, [true, false]);
    let answer = |code| {
        let source = format!("status code: 400 Bad Request: <Error><Code>{code}</Code>").into();
        store.is_transient(&object_store::Error::Generic { store: "S3", source })
    };
    assert!(answer("RequestTimeout") && !answer("InvalidArgument"));
}

#[test]
fn backup_file_with_unreadable_size_is_not_treated_as_missing() {
    // The first symlink points to itself, and the second one dangles.
    for target in [file_name(1), "nowhere".to_owned()] {
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().to_str().unwrap();
        let store = Store::open(location, &RetryPolicy::with_timeout(Duration::MAX)).unwrap();
        store.put(0, b"first".into()).unwrap();
        std::os::unix::fs::symlink(target, directory.path().join(file_name(1))).unwrap();
        assert!(store.list().is_err_and(|it| it.text.contains(&file_name(1))));
    }
}

#[test]
fn a_deletion_may_take_longer_than_one_request() {
    use object_store::throttle::{ThrottleConfig, ThrottledStore};
    let wait_delete_per_call = Duration::from_millis(100);
    let config = ThrottleConfig { wait_delete_per_call, ..Default::default() };
    let backend = Arc::new(ThrottledStore::new(object_store::memory::InMemory::new(), config));
    let opened = Store::open(".", &RetryPolicy::with_timeout(Duration::ZERO)).unwrap();
    let store = Store { backend, directory: None, ..opened };
    // Deleting 35 files from this slow store exceeds one request's three-second minimum timeout, but must succeed.
    (0..35).for_each(|number| store.put(number, b"part".into()).unwrap());
    store.delete_objects(35).unwrap();
    assert!((0..35).all(|it| store.read(it).unwrap_err().kind == ErrorKind::Missing));
}

#[test]
fn unmounted_network_share_is_treated_as_an_outage() {
    let directory = tempfile::tempdir().unwrap();
    let [mounted, away] = ["mounted", "away"].map(|name| directory.path().join(name));
    let created =
        Store::create(mounted.to_str().unwrap(), &RetryPolicy::with_timeout(Duration::MAX));
    let mut store = created.map_err(|failure| failure.text).unwrap();
    store.put(0, b"first".into()).unwrap();
    store.has_restore_point = true;
    fs::rename(&mounted, &away).unwrap();
    fs::create_dir(&mounted).unwrap();
    assert!(store.put_if_absent(&Attempt::for_test(), 1, b"second").unwrap_err().is_transient());
    fs::remove_dir(&mounted).expect("nothing was written there");
    fs::rename(&away, &mounted).unwrap();
    store.put(1, b"second".into()).unwrap();
}
