//! Fuzz harness for `rabbitmq.conf`. It changes the working directory of its process while it runs.

use std::{env, fs};

use settings::Sources;

/// Runs one input. Returns whether the settings were accepted.
pub(crate) fn run(input: &[u8]) -> bool {
    let root = tempfile::tempdir().expect("failed to create a temporary directory");
    // One level down, so that `..` is in the temporary directory too.
    let dir = root.path().join("rabbitmq");
    let file = dir.join("rabbitmq.conf");
    fs::create_dir(&dir).expect("failed to create a directory");
    fs::write(&file, confined(input)).expect("failed to write the input");
    let sources = Sources {
        rabbitmq_conf: Some(file),
        ..Sources::default()
    };
    let before = env::current_dir().expect("failed to get the working directory");
    env::set_current_dir(&dir).expect("failed to enter the temporary directory");
    let loaded = settings::load(&sources);
    env::set_current_dir(before).expect("failed to leave the temporary directory");
    if let Err(error) = &loaded {
        assert!(!error.to_string().is_empty());
    }
    loaded.is_ok()
}

/// Replaces the bytes with which a value could name a file in another directory: separators,
/// escapes, the home directory and environment variables.
fn confined(input: &[u8]) -> Vec<u8> {
    let confine = |byte: &u8| match byte {
        b'/' | b'\\' | b'~' | b'$' => b'_',
        other => *other,
    };
    input.iter().map(confine).collect()
}

/// Returns valid inputs. Each is short, so that most of its mutations have a single error.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let seeds = [
        "# Listeners\nlisteners.tcp.default = 127.0.0.1:5673\nmanagement.tcp.port = 15673\n\
         management.tcp.ip = ::1\nprometheus.tcp.port = 15693\n",
        "default_user = admin\ndefault_pass = 'a # b' # comment\ndefault_vhost = main\n\
         loopback_users.guest = false\nauth_mechanisms.1 = PLAIN\nauth_mechanisms.2 = AMQPLAIN\n",
        "vm_memory_high_watermark.absolute = 2GiB\ndisk_free_limit.absolute = 50MB\n\
         max_message_size = 1048576\nframe_max = 131072\nchannel_max = 100\nheartbeat = 30\n",
        "vm_memory_high_watermark.relative = 0.5\nconsumer_timeout = 1800000\n\
         log.console.level = warning\nlog.console.formatter = json\ndefault_queue_type = quorum\n",
        "ssl_options.versions.1 = tlsv1.3\nssl_options.versions.2 = tlsv1.2\n\
         ssl_options.verify = verify_none\nssl_cert_login_from = common_name\ncluster_name = c\n",
    ];
    seeds.map(|seed| seed.as_bytes().to_vec()).into()
}
