use std::ffi::OsString;

use super::error::Error;
use super::layer::Layer;
use super::member::{Invocation, read_with};
use super::merged::Merged;
use super::options::{DISCOVERY_OPTIONS, Key, OPTIONS};
use super::source::Source;
use super::{flags, print, service};
use crate::config::{Action, V3_DEFAULT_VARIABLE, read_released_action};

fn flag_layer(arguments: &[&str]) -> Layer {
    flags::read(arguments.iter().map(OsString::from)).expect("known flags")
}

#[test]
fn a_released_configuration_loses_no_option() {
    for (arguments, variable) in [
        (
            "-proxy=readonly -peers=a:1 -v3-addr=10.0.0.1:2379 -bind-addr=10.0.0.1 -discovery-proxy=p:80",
            ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
        ),
        (
            "-cert-file=c -key-file=k",
            (V3_DEFAULT_VARIABLE, "127.0.0.1:2379"),
        ),
        ("-snapshot=false", ("ETCD_PAERS", "a:1")),
    ] {
        let arguments = || {
            ["-name=n", "-config="]
                .into_iter()
                .chain(arguments.split(' '))
                .map(OsString::from)
        };
        let variables = [(variable.0.to_owned(), variable.1.into())].into();
        let released = read_with(arguments(), &variables).expect("valid");
        assert!(matches!(released, Invocation::Run { .. }));
        let (
            Action::Run {
                config: converted, ..
            },
            Ok(Action::Run { mut config, .. }),
        ) = (
            released.into(),
            read_released_action(arguments(), &variables),
        )
        else {
            panic!("not a start");
        };
        config.values.retain(|id, _| Key::of(*id).is_some());
        assert_eq!(converted, config);
    }
}

#[test]
fn keys_have_their_released_rows() {
    for (index, option) in OPTIONS.iter().enumerate().take(OPTIONS.len() - 3) {
        assert_eq!(option.key as usize, index);
        assert_eq!(option.key.option().name(), option.name());
    }
    for option in DISCOVERY_OPTIONS {
        assert_eq!(option.key.option().name(), option.name());
    }
    assert_eq!(Key::Addr.option().default, Some("127.0.0.1:4001"));
}

#[test]
fn layers_merge_validate_and_print() {
    let mut below = Layer::default();
    below.set(
        Key::Name,
        Source::Variable("N".to_owned()),
        "below".to_owned(),
    );
    let merged = Merged::new(OPTIONS, [flag_layer(&["-trace=x"]), below]);
    assert_eq!(
        merged.find(Key::Ready),
        Some((&Source::Default(Key::Ready), "serving"))
    );
    assert_eq!(merged.notes(), ["-trace: accepted, but it has no effect"]);
    let config = merged.validate(None).expect("valid");
    assert!(print::print(&merged, &config).starts_with("name = \"below\"  # N\n"));

    let slow = Merged::new(OPTIONS, [flag_layer(&["-peer-heartbeat-interval=250"])]);
    let error = slow.validate(Some("host")).expect_err("invalid");
    assert!(
        error
            .to_string()
            .starts_with("the default of -peer-election-timeout: ")
    );
    assert!(matches!(
        error,
        Error::Invalid {
            source: Source::Default(Key::PeerElectionTimeout),
            ..
        }
    ));
}

#[test]
fn the_keys_of_a_layer_also_configure_the_discovery_service() {
    let mut layer = flag_layer(&["-addr=a:1", "-cert-file=c", "-key-file=k", "-ca-file=ca"]);
    layer.set(
        Key::BaseUrl,
        Source::Flag("-base-url".to_owned()),
        "https://d.example".to_owned(),
    );
    let config = service::validate([layer]).expect("valid");
    assert_eq!(config.port.advertised.url(), "https://a:1");
    assert_eq!(config.base_url.as_deref(), Some("https://d.example"));
    assert_eq!(config.tls.and_then(|files| files.ca), Some("ca".into()));
}
