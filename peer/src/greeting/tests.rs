//! The handshake.

use super::*;

fn me() -> NodeIdentity {
    NodeIdentity { cluster: "c1".into(), node: "é".into(), incarnation: u64::MAX - 1, cores: 3 }
}

#[test]
fn greetings_are_read_as_they_were_written_and_later_fields_are_skipped() {
    for wanted in [TargetCore::Core(2), TargetCore::Any(700)] {
        assert_eq!(Ticket::decode(Ticket(wanted).encode()), Ok(Ticket(wanted)));
        let hello = Hello { me: me(), versions: 1..=4, wanted, response_bytes_max: 1 << 40 };
        let mut bytes = hello.encode();
        bytes.extend(b"a later release");
        assert_eq!(Hello::decode(&bytes), Ok(hello));
    }

    let welcome = Welcome {
        me: me(),
        version: 3,
        requests_max: 5,
        window_bytes: 6,
        request_bytes_max: 7,
        has_lanes: false,
    };
    let with_lanes = Welcome { has_lanes: true, ..welcome.clone() };
    assert_eq!(Welcome::decode(&with_lanes.encode()), Ok(with_lanes));

    let mut bytes = welcome.encode();
    bytes.extend(b"a later release");
    assert_eq!(Welcome::decode(&bytes), Ok(welcome.clone()));

    let whole = welcome.encode();
    for length in 0..whole.len() {
        assert!(Welcome::decode(&whole[..length]).is_err(), "{length} bytes");
    }
}

#[test]
fn the_highest_version_in_common_is_spoken() {
    assert_eq!(common(&(1..=3), &(2..=5)), Some(3));
    assert_eq!(common(&(2..=3), &(1..=2)), Some(2));
    assert_eq!(common(&(1..=1), &(2..=3)), None);
}

#[test]
fn another_core_responds_for_one_that_does_not_exist() {
    assert_eq!(TargetCore::Core(1).among(2), 1);
    assert_eq!(TargetCore::Core(5).among(2), 1);
    assert_eq!(TargetCore::Any(4).among(3), 1);
    assert_eq!(TargetCore::Any(4).among(0), 0);
}

#[test]
fn a_client_of_another_protocol_is_recognized() {
    let error = Ticket::decode(*b"GET / HT").unwrap_err();
    assert_eq!(error.to_string(), "what came is no frame: it begins with \"GET \"");
}
