//! Every public path of release `7bf539a`. This file stops compiling when one is removed; lines are only added.

#![allow(unused_imports, reason = "resolving the paths is the test")]

use oxetcd::access::{
    Caller as _, Change as _, GUEST as _, Need as _, Permissions as _, ROOT as _, Refusal as _,
    Rules as _, User as _,
};
use oxetcd::backup::{Backup as _, BackupError as _, Summary as _};
use oxetcd::bootstrap::local::{
    Contacts as _, PreparedMember as _, PreparedStandby as _, Started as _, history_limits as _,
    read_standby_file as _,
};
use oxetcd::bootstrap::plan::{
    DataDirAction as _, LocalState as _, Plan as _, PlanError as _, Start as _, StartInputs as _,
    plan_start as _,
};
use oxetcd::bootstrap::{
    Contacts as _, PreparedMember as _, PreparedStandby as _, SeatRequest as _, Started as _,
    TokenDirectory as _, heal as _, history_limits as _, request_seat as _, restore as _,
    start as _,
};
use oxetcd::client::watch::{Change as _, Watch as _, WatchEvent as _, WatchSubject as _};
use oxetcd::client::{
    Answer as _, ApiError as _, Body as _, Cause as _, Client as _, Delete as _, Error as _,
    Event as _, Get as _, Node as _, Put as _, Request as _, Step as _,
};
use oxetcd::cloud_config::accounts::{Account as _, Accounts as _, Id as _, Owner as _};
use oxetcd::cloud_config::addresses::{Addresses as _, InvalidAddress as _, Kind as _};
use oxetcd::cloud_config::apply::{Error as _, Host as _, Mode as _};
use oxetcd::cloud_config::check::{
    Checked as _, DropIn as _, File as _, HookChanges as _, KeyHolder as _, MODE as _, Unit as _,
    User as _, Verb as _, check as _,
};
use oxetcd::cloud_config::command::{command as _, run as _};
use oxetcd::cloud_config::document::{
    Document as _, DropIn as _, FLANNEL as _, FileEntry as _, Hook as _, Located as _,
    Sections as _, Setting as _, Unit as _, UnknownSection as _, User as _, Variable as _,
    Variables as _, parse as _,
};
use oxetcd::cloud_config::form::{DOCUMENT_BYTES_MAX as _, Form as _, detect as _};
use oxetcd::cloud_config::hook_record::{HookFile as _, HostHooks as _, parse as _, to_text as _};
use oxetcd::cloud_config::interfaces::list_addresses as _;
use oxetcd::cloud_config::merge::{HostState as _, Merged as _, Metadata as _};
use oxetcd::cloud_config::node::{Located as _, Node as _, Value as _};
use oxetcd::cloud_config::paths::{
    ENVIRONMENT as _, FLANNEL_OPTIONS as _, HOOK_EXTENSION as _, HOOK_RECORD as _, HOSTS as _,
    INCOMPLETE as _, hook as _, secrets as _, variables as _,
};
use oxetcd::cloud_config::plan::{
    Changes as _, Command as _, Enable as _, File as _, Notify as _, Plan as _, Remaining as _,
    Service as _, Step as _, merge_environment as _, plan as _, remaining_commands as _,
};
use oxetcd::cloud_config::quote::{
    UnfitValue as _, environment_line as _, file_line as _, find_unfit as _, go_quoted as _,
    word as _,
};
use oxetcd::cloud_config::read::read as _;
use oxetcd::cloud_config::report::{Finding as _, Position as _, Report as _, Severity as _};
use oxetcd::cloud_config::sources::{Loaded as _, Source as _, SourceError as _};
use oxetcd::cloud_config::substitute::{find_unknown as _, substitute as _};
use oxetcd::cloud_config::{Context as _, Outcome as _, prepare as _};
use oxetcd::cluster::address::{Address as _, InvalidAddress as _, peer_address as _};
use oxetcd::cluster::admission::{Admission as _, ClusterState as _, admit as _};
use oxetcd::cluster::admission_chain::{
    ADMISSIONS_MAX as _, AdmissionChain as _, SignedAdmission as _,
};
use oxetcd::cluster::id::{ClusterId as _, MemberId as _};
use oxetcd::cluster::key::{MemberKey as _, PublicKey as _, SIGNATURE_BYTES as _, Signature as _};
use oxetcd::cluster::member::Member as _;
use oxetcd::cluster::member_list::MemberList as _;
use oxetcd::cluster::member_spec::MemberSpec as _;
use oxetcd::cluster::quorum::{Liveness as _, QuorumLoss as _, is_removal_confirmed as _};
use oxetcd::cluster::refusal::{JoinAnswer as _, JoinRequest as _, Refusal as _, RefusalKind as _};
use oxetcd::cluster::secret::{
    InvalidSecrets as _, Proof as _, Prover as _, SECRETS_MAX as _, Secret as _, Transcript as _,
};
use oxetcd::cluster::settings::{
    ACTIVE_SIZE_MIN as _, InvalidSettings as _, REMOVE_DELAY_MIN as _, SYNC_INTERVAL_MIN as _,
    Settings as _,
};
use oxetcd::cluster::succession::Succession as _;
use oxetcd::cluster::{
    Address as _, Admission as _, AdmissionChain as _, ClusterId as _, ClusterState as _,
    InvalidAddress as _, InvalidSettings as _, JoinAnswer as _, JoinRequest as _, Liveness as _,
    Member as _, MemberId as _, MemberKey as _, MemberList as _, MemberSpec as _, PublicKey as _,
    QuorumLoss as _, Refusal as _, RefusalKind as _, Settings as _, SignedAdmission as _,
    Succession as _, admit as _, peer_address as _,
};
use oxetcd::config::address::{Listen as _, PortAddress as _};
use oxetcd::config::argv::{InvalidSwitch as _, normalize as _, split_flag as _};
use oxetcd::config::credentials::{CONFIG as _, read as _};
use oxetcd::config::discovery::DiscoveryUrl as _;
use oxetcd::config::env::{CHANGE_VARIABLES as _, find_unknown as _, hostname as _, read as _};
use oxetcd::config::error::{Error as _, FileError as _};
use oxetcd::config::etcd2::{Etcd2Option as _, find as _};
use oxetcd::config::file::{SYSTEM_PATH as _, parse as _, read as _, read_system as _};
use oxetcd::config::flags::read as _;
use oxetcd::config::help::{
    API_VERSION as _, VERSION as _, heading as _, help as _, service_help as _, version as _,
};
use oxetcd::config::invalid_variables::find_invalid_variables as _;
use oxetcd::config::layer::Layer as _;
use oxetcd::config::merged::Merged as _;
use oxetcd::config::nearest::nearest as _;
use oxetcd::config::options::{
    DISCOVERY_OPTIONS as _, FileKey as _, Form as _, Key as _, Kind as _, OPTIONS as _, Opt as _,
    Section as _,
};
use oxetcd::config::placeholder::find as _;
use oxetcd::config::print::print as _;
use oxetcd::config::service::{
    Cluster as _, Invocation as _, REGISTRATION_BYTES_MAX as _, ServiceConfig as _,
    TokenLimits as _, TokenStore as _, read as _, validate as _,
};
use oxetcd::config::source::Source as _;
use oxetcd::config::{
    API_VERSION as _, ClientLimits as _, Config as _, Console as _, DiscoveryUrl as _, Error as _,
    InvalidValue as _, Invocation as _, Key as _, Layer as _, Listen as _, Merged as _,
    PortAddress as _, Ready as _, ServiceConfig as _, Source as _, TlsFiles as _, TokenLimits as _,
    TokenStore as _, UnixSocket as _, Unknown as _, VERSION as _, Verbosity as _, read as _,
};
use oxetcd::consensus::change::Change as _;
use oxetcd::consensus::clock::Clock as _;
use oxetcd::consensus::core::{Core as _, Recovered as _, WalWrite as _, Work as _};
use oxetcd::consensus::driver::{End as _, SaveSnapshot as _, wall_clock as _};
use oxetcd::consensus::handle::{Handle as _, PENDING_WRITES_MAX as _};
use oxetcd::consensus::input::{
    Delivery as _, DriverHealth as _, Input as _, Inputs as _, LiveWatch as _, Request as _,
    StartedWatch as _, WatchRest as _, WatcherId as _,
};
use oxetcd::consensus::message::{
    Body as _, Forwarded as _, Message as _, RaftKind as _, RaftMessage as _,
};
use oxetcd::consensus::outbox::Outbox as _;
use oxetcd::consensus::settings::Settings as _;
use oxetcd::consensus::snapshot_schedule::SnapshotJob as _;
use oxetcd::consensus::start::{Running as _, Start as _};
use oxetcd::consensus::{
    AppliedState as _, Backup as _, Change as _, DiskStatus as _, DriverError as _, End as _,
    Handle as _, Input as _, Inputs as _, LiveWatch as _, Metrics as _, Position as _,
    RaftStatus as _, Refused as _, Role as _, Running as _, Settings as _, Start as _,
    StartError as _, StartedWatch as _, Wakes as _, WatchRest as _, Written as _, command_of as _,
    commit as _, gather as _, submit_together as _, wall_clock as _,
};
use oxetcd::console::{CONTENT_SECURITY_POLICY as _, File as _, prefers_html as _};
use oxetcd::ctl::bench::{Limit as _, Plan as _, Workload as _, command as _, run as _};
use oxetcd::ctl::{Exit as _, Global as _, Output as _, PORT as _, run as _};
use oxetcd::discovery::{Service as _, TOKEN_TTL as _, run as _};
use oxetcd::hook::{
    Hook as _, HookKind as _, KEYS as _, KeyDoc as _, Problem as _, ProblemKind as _,
    TEMPLATE_KEYS as _, parse as _,
};
use oxetcd::host::Failure as _;
use oxetcd::host::block_device::BlockDevice as _;
use oxetcd::host::exit::{Failure as _, abort_on_panic as _};
use oxetcd::host::log_limit::{LogLimit as _, RateLimit as _, RepeatFilter as _, network as _};
use oxetcd::host::logging::Logging as _;
use oxetcd::host::memory::return_freed as _;
use oxetcd::host::owner::switch_to_owner as _;
use oxetcd::host::process::{DiskSpace as _, ProcessUsage as _, disk_space as _, usage as _};
use oxetcd::host::signals::{Hangups as _, hangups as _, shutdown as _};
use oxetcd::host::stderr::{line as _, print as _};
use oxetcd::host::systemd::sandbox::{
    DATA_DIRECTORY as _, explain_hidden as _, explain_read_only as _, is_service as _,
};
use oxetcd::host::systemd::{
    SocketError as _, Sockets as _, alive as _, check_environment as _, credential as _,
    extend_start as _, list_changed_variables as _, ready as _, reloading as _, status as _,
    stopping as _, watchdog as _,
};
use oxetcd::host::target::{
    LINKS_MAX as _, Missing as _, Target as _, components as _, open_target as _,
};
use oxetcd::http::auth_requests::{UserRequest as _, role_change as _};
use oxetcd::http::json::{integer as _, string as _};
use oxetcd::http::multipart::{BOUNDARY_MAX as _, PART_HEADERS_MAX as _};
use oxetcd::http::params::{
    FIELDS_MAX as _, Operation as _, Params as _, Rejection as _, TTL_MAX as _,
};
use oxetcd::http::peer::{PeerPages as _, member_list_page as _};
use oxetcd::http::port::Port as _;
use oxetcd::http::{
    AllowedHosts as _, Body as _, ConnectionPolicy as _, Cors as _, Endpoint as _, GRACE as _,
    HEAD_TIME_MAX as _, HEADER_BYTES_MAX as _, Lanes as _, Limits as _, MemberDescription as _,
    Pages as _, PeerNames as _, PeerPages as _, Port as _, Protocols as _,
    REQUEST_LINE_BYTES_MAX as _, STREAM_STALL_MAX as _, ServerMetrics as _, ServicePages as _,
    Source as _, StandbyPages as _, clean as _, has_long_query as _, serve as _,
    serve_connection as _, serve_unix as _, starting as _,
};
use oxetcd::limits::{
    Budget as _, Client as _, Exceeded as _, Limit as _, Resource as _, Share as _, Usage as _,
    client_port as _, monitoring_port as _, peer_port as _, raise_open_files as _,
};
use oxetcd::membership::access::PeerAccess as _;
use oxetcd::membership::admin::Administration as _;
use oxetcd::membership::admission_policy::AdmissionPolicy as _;
use oxetcd::membership::answer::Answers as _;
use oxetcd::membership::api::{
    Malformed as _, PeerPage as _, decode_join_answer as _, decode_member_list as _,
    decode_refusal as _, encode_join_answer as _, encode_member_list as _, encode_refusal as _,
    from_status as _, member_list_path as _, to_status as _,
};
use oxetcd::membership::client::{
    Applicant as _, JoinFailure as _, MemberListError as _, NoMemberList as _, RetryPolicy as _,
    find_member_list as _, join as _, list_reasons as _, request_member_list as _,
};
use oxetcd::membership::join::Membership as _;
use oxetcd::membership::members_file::{keep_members as _, known_members as _};
use oxetcd::membership::requests::{
    AdminRequest as _, JoinProofs as _, decode_join as _, encode_join as _,
};
use oxetcd::membership::secrets::{Secrets as _, SecretsError as _};
use oxetcd::membership::status::{MemberStatus as _, StatusError as _, request_status as _};
use oxetcd::membership::{
    Administration as _, AdmissionPolicy as _, Answers as _, Membership as _, PeerAccess as _,
    Secrets as _, keep_members as _, known_members as _,
};
use oxetcd::metrics::{
    Distribution as _, Format as _, HOOK_TABLE as _, Histogram as _, Kind as _, Longest as _,
    Metric as _, Number as _, Sample as _, TABLE as _, Unit as _,
};
use oxetcd::net::links::{
    Binding as _, CertificateDer as _, HANDSHAKE_BYTE as _, Incoming as _, LinkStream as _,
    LinkTls as _, PROTOCOL as _, binding as _, certificate as _, is_link as _,
    read_client_hello as _,
};
use oxetcd::net::tls::{
    Acceptor as _, Connector as _, Error as _, HANDSHAKE_TIMEOUT as _, Prepared as _, Trust as _,
};
use oxetcd::net::{
    ConnectError as _, ConnectOptions as _, Guarded as _, RuntimeThread as _, Stream as _,
    common_name as _, connect as _, connect_tcp as _, is_for_name as _, staggered_race as _,
};
use oxetcd::server::daemon::run as _;
use oxetcd::server::standby::Standby as _;
use oxetcd::server::{Condition as _, Server as _, Tls as _};
use oxetcd::store::codec::{
    Malformed as _, decode_command as _, decode_stamped as _, encode_command as _,
    encode_stamped as _, entry as _, needs_space as _, stamp_of as _,
};
use oxetcd::store::command::{
    Absent as _, Check as _, Command as _, CommandId as _, Condition as _, Stamped as _,
};
use oxetcd::store::error::{Code as _, Error as _};
use oxetcd::store::event::{Action as _, Event as _, NodeView as _};
use oxetcd::store::history::{HistoryLimits as _, PastEvents as _, SCAN_MAX as _};
use oxetcd::store::image::{
    CHUNK_BYTES as _, Decoder as _, ImageError as _, decode as _, encode as _,
};
use oxetcd::store::path::{
    PATH_BYTES_MAX as _, PATH_LEVELS_MAX as _, Path as _, PathError as _, count_names as _,
};
use oxetcd::store::reserved::{CONFIG as _, MACHINES as _};
use oxetcd::store::time::{ClusterTime as _, WallTime as _};
use oxetcd::store::transaction::{
    Comparison as _, OPERATIONS_MAX as _, Operation as _, Outcome as _, Test as _,
    Transaction as _, TransactionResult as _,
};
use oxetcd::store::{
    Absent as _, Action as _, Alarm as _, AlarmChange as _, Check as _, ClusterTime as _,
    Code as _, Command as _, CommandId as _, Condition as _, Content as _, Counts as _,
    EXPIRE_MAX as _, Error as _, Event as _, FoundNode as _, HistoryLimits as _, Interest as _,
    Listing as _, Malformed as _, NodeView as _, Outcome as _, PastEvents as _, Path as _,
    PathError as _, Place as _, SCAN_MAX as _, Size as _, Stamped as _, Step as _, Store as _,
    Transaction as _, TransactionResult as _, Value as _, Walk as _, WallTime as _,
    WatcherIndex as _, count_names as _, lossy as _,
};
use oxetcd::transport::codec::{
    decode_message as _, encode_again as _, encode_message as _, receive_snapshot as _,
};
use oxetcd::transport::http::{
    ANSWER_BYTES_MAX as _, Answer as _, CONNECT_TIMEOUT as _, Failure as _, request as _,
};
use oxetcd::transport::snapshot_files::{open_from as _, receive_to as _};
use oxetcd::transport::stats::{
    Follower as _, Latency as _, Reading as _, Stats as _, Traffic as _,
};
use oxetcd::transport::{
    Answer as _, CurrentLeader as _, DialError as _, Handlers as _, Identity as _, Inbox as _,
    IsLeader as _, KnownMembers as _, Link as _, Listener as _, Local as _, OpenSnapshot as _,
    PROTOCOL_VERSION as _, PeerPort as _, Peers as _, Purpose as _, ReceiveSnapshot as _,
    Received as _, Report as _, Request as _, SnapshotBody as _, Stats as _, Ticket as _,
    Unproved as _, dial as _,
};
use oxetcd::wal::batch::{Batch as _, ENTRY_BYTES_MAX as _};
use oxetcd::wal::credentials::{Credentials as _, KEY_VERSION as _};
use oxetcd::wal::data_dir::{
    DataDir as _, Destroyed as _, draw_member as _, random_bytes as _, random_number as _,
};
use oxetcd::wal::disk::{Disk as _, DiskFile as _};
use oxetcd::wal::entry::{
    Configuration as _, Entry as _, EntryKind as _, HardState as _, SnapshotMeta as _,
};
use oxetcd::wal::error::StorageError as _;
use oxetcd::wal::identity::{Founding as _, Identity as _, MEMBER_VERSION as _};
use oxetcd::wal::intact::{Intact as _, read_intact as _};
use oxetcd::wal::log::{LogOptions as _, SEGMENT_BYTES as _, Wal as _};
use oxetcd::wal::notes::Note as _;
use oxetcd::wal::recover::{Dropped as _, Recovered as _};
use oxetcd::wal::snapshot::{
    SNAPSHOT_VERSION as _, Snapshot as _, SnapshotWriter as _, remove_old_snapshots as _,
    write_snapshot as _,
};
use oxetcd::wal::successor::Successor as _;
use oxetcd::wal::{
    Batch as _, Configuration as _, Credentials as _, DataDir as _, Destroyed as _, Disk as _,
    DiskFile as _, Dropped as _, ENTRY_BYTES_MAX as _, Entry as _, EntryKind as _, Founding as _,
    HardState as _, Identity as _, Intact as _, InvalidSnapshot as _, KEY_VERSION as _,
    LOG_VERSION as _, LogOptions as _, MEMBER_VERSION as _, Note as _, PREALLOCATED_MAX as _,
    RealDisk as _, RealFile as _, Recovered as _, SEGMENT_BYTES as _, SNAPSHOT_VERSION as _,
    Snapshot as _, SnapshotMeta as _, SnapshotWriter as _, StorageError as _, Successor as _,
    Wal as _, decode_snapshot as _, draw_member as _, encode_snapshot as _, random_bytes as _,
    random_number as _, read_intact as _, remove_old_snapshots as _, write_snapshot as _,
};
