//! Contract tests that both implementations must pass.

macro_rules! contract {
    ($name:ident, is_linux: $is_linux:literal) => {
        mod $name {
            use std::fs::File;
            use std::io;

            use crate::$name::*;

            #[test]
            fn resident_memory_includes_what_was_just_written() {
                const BYTES: usize = 64 << 20;
                let block = std::hint::black_box(vec![1_u8; BYTES]);
                let resident = resident_bytes().unwrap();
                assert!(resident >= BYTES as u64, "{resident}");
                assert!(resident < total_memory_bytes().unwrap());
                drop(block);
            }

            #[test]
            fn the_memory_limit_is_at_most_the_memory_of_the_machine() {
                let limit = memory_limit_bytes().unwrap();
                assert!(limit > 0 && limit <= total_memory_bytes().unwrap());
            }

            #[test]
            fn unsent_bytes_are_limited_only_for_a_tcp_socket_on_linux() {
                let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
                assert_eq!(limit_unsent_bytes(&socket, 4096), $is_linux);
                assert!(!limit_unsent_bytes(&tempfile::tempfile().unwrap(), 4096));
            }

            #[test]
            fn space_is_allocated_and_freed_only_on_linux() {
                use std::os::unix::fs::MetadataExt;
                let file = tempfile::tempfile().unwrap();
                let kib = || file.metadata().unwrap().blocks() / 2;
                assert_eq!(allocate(&file, 1 << 20).is_ok(), $is_linux);
                assert_eq!(kib() >= 1_024, $is_linux);
                deallocate(&file, 0, 1 << 19);
                assert!(kib() < 1_024);
            }

            #[test]
            fn the_inodes_of_a_virtual_file_system_are_not_trusted() {
                assert!(!has_fixed_inode_count("/proc".as_ref()));
            }

            #[test]
            fn only_tmpfs_is_a_volume_in_memory() {
                assert_eq!(memory_volume_bytes("/proc".as_ref()), None);
                let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
                if mounts.contains(" /dev/shm tmpfs ") {
                    let bytes = memory_volume_bytes("/dev/shm".as_ref());
                    assert_eq!(bytes.is_some(), $is_linux);
                }
            }

            #[test]
            fn open_files_are_counted() {
                let files: Vec<File> = (0..50).map(|_| tempfile::tempfile().unwrap()).collect();
                assert!(open_files().unwrap() >= files.len() as u64);
            }

            #[test]
            fn a_cached_read_returns_the_right_bytes_or_fails() {
                let mut file = tempfile::tempfile().unwrap();
                io::Write::write_all(&mut file, b"cached").unwrap();
                drop_cache(&file);
                prefetch(&file, 0, 6);
                let mut bytes = [0; 8];
                match read_cached_at(&file, &mut bytes, 2) {
                    Ok(count) => assert_eq!(&bytes[..count], b"ched"),
                    Err(error) => assert_eq!(error.kind(), io::ErrorKind::Unsupported),
                }
            }

            #[test]
            fn an_uncached_file_must_exist_and_is_writable() {
                let dir = tempfile::tempdir().unwrap();
                let path = dir.path().join("file");
                let missing = open_uncached(&path).unwrap_err();
                assert_eq!(missing.kind(), io::ErrorKind::NotFound);
                File::create(&path).unwrap();
                open_uncached(&path).unwrap().set_len(4096).unwrap();
                assert_eq!(path.metadata().unwrap().len(), 4096);
            }

            #[test]
            fn only_a_tree_that_exists_can_be_synced() {
                let dir = tempfile::tempdir().unwrap();
                File::create(dir.path().join("file")).unwrap();
                sync_tree(dir.path()).unwrap();
                assert!(sync_tree(&dir.path().join("missing")).is_err());
            }

            #[test]
            fn lowering_the_priority_of_a_thread_leaves_other_threads_alone() {
                let priority = || rustix::process::getpriority_process(None).unwrap();
                let before = priority();
                std::thread::spawn(lower_thread_priority).join().unwrap();
                assert_eq!(priority(), before);
            }

            #[test]
            fn only_linux_counts_threads_and_has_abstract_sockets() {
                assert_eq!(threads().is_some_and(|threads| threads > 0), $is_linux);
                assert_eq!(abstract_socket_address(b"name").is_ok(), $is_linux);
            }
        }
    };
}

#[cfg(target_os = "linux")]
contract!(linux, is_linux: true);
contract!(portable, is_linux: false);
