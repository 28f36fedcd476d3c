use super::*;

#[test]
fn an_address_in_use_is_named_with_its_flag() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("bound");
    let error = listen("--peer-addr", address).expect_err("taken");
    assert!(matches!(error, PreflightError::AddressInUse { flag: "--peer-addr", .. }), "{error}");
    let foreign = "203.0.113.1:1".parse().expect("an address of nobody here");
    let error = listen("--client-addr", foreign).expect_err("not ours");
    assert!(matches!(error, PreflightError::ListenFailed { .. }), "{error}");
}
