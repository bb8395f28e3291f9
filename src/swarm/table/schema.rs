//! The fields of Swarm's objects, by the names and numbers of its own definitions (swarmkit's `api/*.proto`, as of
//! Docker 29). Secret fields are hidden: payloads, keys, tokens, credentials.

/// The type of a field.
pub(super) enum FieldType {
    Text,
    /// Bytes of which only the length is shown.
    Hidden,
    /// Bytes that are public, as hexadecimal text.
    Bytes,
    Uint,
    Int,
    Bool,
    Float,
    /// `google.protobuf.Timestamp`, as text.
    Time,
    /// `google.protobuf.Duration`, in nanoseconds as Docker has it.
    Span,
    /// A map from strings to strings.
    Map,
    /// An enum.
    One(&'static [(u64, &'static str)]),
    /// A value in a wrapper message, so that it can be absent.
    Boxed(&'static FieldType),
    In(Message),
}

/// Each field's number, name, repeated flag and type.
pub(super) type Message = &'static [(u64, &'static str, bool, FieldType)];

const ONE: bool = false;
const MANY: bool = true;

use FieldType::{Bool, Boxed, Bytes, Float, Hidden, In, Int, Map, One, Span, Text, Time, Uint};

const VERSION: Message = &[(1, "index", ONE, Uint)];
const META: Message = &[
    (1, "version", ONE, In(VERSION)),
    (2, "created_at", ONE, Time),
    (3, "updated_at", ONE, Time),
];
const INDEX_ENTRY: Message = &[(1, "key", ONE, Text), (2, "val", ONE, Text)];
const ANNOTATIONS: Message = &[
    (1, "name", ONE, Text),
    (2, "labels", MANY, Map),
    (4, "indices", MANY, In(INDEX_ENTRY)),
];
const DRIVER: Message = &[(1, "name", ONE, Text), (2, "options", MANY, Map)];
const ROLE: FieldType = One(&[(0, "worker"), (1, "manager")]);
const ANY: Message = &[(1, "type_url", ONE, Text), (2, "value", ONE, Hidden)];

const GENERIC_RESOURCE: Message = &[
    (1, "named", ONE, In(&[(1, "kind", ONE, Text), (2, "value", ONE, Text)])),
    (2, "discrete", ONE, In(&[(1, "kind", ONE, Text), (2, "value", ONE, Int)])),
];
const RESOURCES: Message = &[
    (1, "nano_cpus", ONE, Int),
    (2, "memory_bytes", ONE, Int),
    (3, "generic", MANY, In(GENERIC_RESOURCE)),
];
const PLATFORM: Message = &[(1, "architecture", ONE, Text), (2, "os", ONE, Text)];
const TOPOLOGY: Message = &[(1, "segments", MANY, Map)];

const PORT: Message = &[
    (1, "name", ONE, Text),
    (2, "protocol", ONE, One(&[(0, "tcp"), (1, "udp"), (2, "sctp")])),
    (3, "target_port", ONE, Uint),
    (4, "published_port", ONE, Uint),
    (5, "publish_mode", ONE, One(&[(0, "ingress"), (1, "host")])),
];
const ENDPOINT_SPEC: Message = &[
    (1, "mode", ONE, One(&[(0, "vip"), (1, "dnsrr")])),
    (2, "ports", MANY, In(PORT)),
];
const ENDPOINT: Message = &[
    (1, "spec", ONE, In(ENDPOINT_SPEC)),
    (2, "ports", MANY, In(PORT)),
    (3, "virtual_ips", MANY, In(&[(1, "network_id", ONE, Text), (2, "addr", ONE, Text)])),
];

const FILE: Message = &[
    (1, "name", ONE, Text),
    (2, "uid", ONE, Text),
    (3, "gid", ONE, Text),
    (4, "mode", ONE, Uint),
];
const SECRET_REFERENCE: Message =
    &[(1, "secret_id", ONE, Text), (2, "secret_name", ONE, Text), (3, "file", ONE, In(FILE))];
const CONFIG_REFERENCE: Message = &[
    (1, "config_id", ONE, Text),
    (2, "config_name", ONE, Text),
    (3, "file", ONE, In(FILE)),
    (4, "runtime", ONE, In(&[])),
];

const BIND: Message = &[
    (1, "propagation", ONE, One(&[
        (0, "rprivate"),
        (1, "private"),
        (2, "rshared"),
        (3, "shared"),
        (4, "rslave"),
        (5, "slave"),
    ])),
    (2, "nonrecursive", ONE, Bool),
    (3, "createmountpoint", ONE, Bool),
    (4, "readonlynonrecursive", ONE, Bool),
    (5, "readonlyforcerecursive", ONE, Bool),
];
const VOLUME_OPTIONS: Message = &[
    (1, "nocopy", ONE, Bool),
    (2, "labels", MANY, Map),
    (3, "driver_config", ONE, In(DRIVER)),
    (4, "subpath", ONE, Text),
];
const TMPFS: Message = &[(1, "size_bytes", ONE, Int), (2, "mode", ONE, Uint), (3, "options", ONE, Text)];
const MOUNT: Message = &[
    (1, "type", ONE, One(&[(0, "bind"), (1, "volume"), (2, "tmpfs"), (3, "npipe"), (4, "cluster")])),
    (2, "source", ONE, Text),
    (3, "target", ONE, Text),
    (4, "readonly", ONE, Bool),
    (5, "bind_options", ONE, In(BIND)),
    (6, "volume_options", ONE, In(VOLUME_OPTIONS)),
    (7, "tmpfs_options", ONE, In(TMPFS)),
    (8, "consistency", ONE, One(&[(0, "default"), (1, "consistent"), (2, "cached"), (3, "delegated")])),
];

const SELINUX: Message = &[
    (1, "disable", ONE, Bool),
    (2, "user", ONE, Text),
    (3, "role", ONE, Text),
    (4, "type", ONE, Text),
    (5, "level", ONE, Text),
];
const PRIVILEGES: Message = &[
    (1, "credential_spec", ONE, In(&[
        (1, "file", ONE, Text),
        (2, "registry", ONE, Text),
        (3, "config", ONE, Text),
    ])),
    (2, "selinux_context", ONE, In(SELINUX)),
    (3, "seccomp", ONE, In(&[
        (1, "mode", ONE, One(&[(0, "default"), (1, "unconfined"), (2, "custom")])),
        (2, "profile", ONE, Text),
    ])),
    (4, "apparmor", ONE, In(&[(1, "mode", ONE, One(&[(0, "default"), (1, "disabled")]))])),
    (5, "no_new_privileges", ONE, Bool),
];
const HEALTH: Message = &[
    (1, "test", MANY, Text),
    (2, "interval", ONE, Span),
    (3, "timeout", ONE, Span),
    (4, "retries", ONE, Int),
    (5, "start_period", ONE, Span),
    (6, "start_interval", ONE, Span),
];
const CONTAINER: Message = &[
    (1, "image", ONE, Text),
    (2, "labels", MANY, Map),
    (3, "command", MANY, Text),
    (4, "args", MANY, Text),
    (5, "env", MANY, Text),
    (6, "dir", ONE, Text),
    (7, "user", ONE, Text),
    (8, "mounts", MANY, In(MOUNT)),
    (9, "stop_grace_period", ONE, Span),
    (10, "pull_options", ONE, In(&[(64, "registry_auth", ONE, Hidden)])),
    (11, "groups", MANY, Text),
    (12, "secrets", MANY, In(SECRET_REFERENCE)),
    (13, "tty", ONE, Bool),
    (14, "hostname", ONE, Text),
    (15, "dns_config", ONE, In(&[
        (1, "nameservers", MANY, Text),
        (2, "search", MANY, Text),
        (3, "options", MANY, Text),
    ])),
    (16, "healthcheck", ONE, In(HEALTH)),
    (17, "hosts", MANY, Text),
    (18, "open_stdin", ONE, Bool),
    (19, "read_only", ONE, Bool),
    (20, "stop_signal", ONE, Text),
    (21, "configs", MANY, In(CONFIG_REFERENCE)),
    (22, "privileges", ONE, In(PRIVILEGES)),
    (23, "init", ONE, Boxed(&Bool)),
    (24, "isolation", ONE, One(&[(0, "default"), (1, "process"), (2, "hyperv")])),
    (25, "pids_limit", ONE, Int),
    (26, "sysctls", MANY, Map),
    (27, "capability_add", MANY, Text),
    (28, "capability_drop", MANY, Text),
    (29, "ulimits", MANY, In(&[(1, "name", ONE, Text), (2, "soft", ONE, Int), (3, "hard", ONE, Int)])),
    (30, "oom_score_adj", ONE, Int),
];

const NETWORK_CONFIG: Message = &[
    (1, "target", ONE, Text),
    (2, "aliases", MANY, Text),
    (3, "addresses", MANY, Text),
    (4, "driver_attachment_opts", MANY, Map),
];
const TASK_SPEC: Message = &[
    (1, "container", ONE, In(CONTAINER)),
    (2, "resources", ONE, In(&[
        (1, "limits", ONE, In(RESOURCES)),
        (2, "reservations", ONE, In(RESOURCES)),
        (3, "swap_bytes", ONE, Boxed(&Int)),
        (4, "memory_swappiness", ONE, Boxed(&Int)),
    ])),
    (4, "restart", ONE, In(&[
        (1, "condition", ONE, One(&[(0, "none"), (1, "on-failure"), (2, "any")])),
        (2, "delay", ONE, Span),
        (3, "max_attempts", ONE, Uint),
        (4, "window", ONE, Span),
    ])),
    (5, "placement", ONE, In(&[
        (1, "constraints", MANY, Text),
        (2, "preferences", MANY, In(&[(1, "spread", ONE, In(&[(1, "descriptor", ONE, Text)]))])),
        (3, "platforms", MANY, In(PLATFORM)),
        (4, "max_replicas", ONE, Uint),
    ])),
    (6, "log_driver", ONE, In(DRIVER)),
    (7, "networks", MANY, In(NETWORK_CONFIG)),
    (8, "attachment", ONE, In(&[(1, "container_id", ONE, Text)])),
    (9, "force_update", ONE, Uint),
    (10, "generic", ONE, In(&[(1, "kind", ONE, Text), (2, "payload", ONE, In(ANY))])),
    (11, "resource_references", MANY, In(&[
        (1, "resource_id", ONE, Text),
        (2, "resource_type", ONE, One(&[(0, "task"), (1, "secret"), (2, "config"), (3, "volume")])),
    ])),
];

const UPDATE: Message = &[
    (1, "parallelism", ONE, Uint),
    (2, "delay", ONE, Span),
    (3, "failure_action", ONE, One(&[(0, "pause"), (1, "continue"), (2, "rollback")])),
    (4, "monitor", ONE, Span),
    (5, "max_failure_ratio", ONE, Float),
    (6, "order", ONE, One(&[(0, "stop-first"), (1, "start-first")])),
];
const SERVICE_SPEC: Message = &[
    (1, "annotations", ONE, In(ANNOTATIONS)),
    (2, "task", ONE, In(TASK_SPEC)),
    (3, "replicated", ONE, In(&[(1, "replicas", ONE, Uint)])),
    (4, "global", ONE, In(&[])),
    (6, "update", ONE, In(UPDATE)),
    (7, "networks", MANY, In(NETWORK_CONFIG)),
    (8, "endpoint", ONE, In(ENDPOINT_SPEC)),
    (9, "rollback", ONE, In(UPDATE)),
    (10, "replicated_job", ONE, In(&[
        (1, "max_concurrent", ONE, Uint),
        (2, "total_completions", ONE, Uint),
    ])),
    (11, "global_job", ONE, In(&[])),
];
pub(super) const SERVICE: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(SERVICE_SPEC)),
    (4, "endpoint", ONE, In(ENDPOINT)),
    (5, "update_status", ONE, In(&[
        (1, "state", ONE, One(&[
            (0, "unknown"),
            (1, "updating"),
            (2, "paused"),
            (3, "completed"),
            (4, "rollback_started"),
            (5, "rollback_paused"),
            (6, "rollback_completed"),
        ])),
        (2, "started_at", ONE, Time),
        (3, "completed_at", ONE, Time),
        (4, "message", ONE, Text),
    ])),
    (6, "previous_spec", ONE, In(SERVICE_SPEC)),
    (7, "pending_delete", ONE, Bool),
    (10, "spec_version", ONE, In(VERSION)),
    (11, "previous_spec_version", ONE, In(VERSION)),
    (12, "job_status", ONE, In(&[
        (1, "job_iteration", ONE, In(VERSION)),
        (2, "last_execution", ONE, Time),
    ])),
];

const IPAM: Message = &[
    (1, "driver", ONE, In(DRIVER)),
    (3, "configs", MANY, In(&[
        (1, "family", ONE, One(&[(0, "unknown"), (4, "ipv4"), (6, "ipv6")])),
        (2, "subnet", ONE, Text),
        (3, "range", ONE, Text),
        (4, "gateway", ONE, Text),
        (5, "reserved", MANY, Map),
    ])),
];
pub(super) const NETWORK: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(&[
        (1, "annotations", ONE, In(ANNOTATIONS)),
        (2, "driver_config", ONE, In(DRIVER)),
        (3, "ipv6_enabled", ONE, Bool),
        (4, "internal", ONE, Bool),
        (5, "ipam", ONE, In(IPAM)),
        (6, "attachable", ONE, Bool),
        (7, "ingress", ONE, Bool),
        (8, "network", ONE, Text),
    ])),
    (4, "driver_state", ONE, In(DRIVER)),
    (5, "ipam", ONE, In(IPAM)),
    (6, "pending_delete", ONE, Bool),
    (7, "extra", ONE, In(ANY)),
];
const ATTACHMENT: Message = &[
    (1, "network", ONE, In(NETWORK)),
    (2, "addresses", MANY, Text),
    (3, "aliases", MANY, Text),
    (4, "driver_attachment_opts", MANY, Map),
];

const TASK_STATE: FieldType = One(&[
    (0, "new"),
    (64, "pending"),
    (192, "assigned"),
    (256, "accepted"),
    (320, "preparing"),
    (384, "ready"),
    (448, "starting"),
    (512, "running"),
    (576, "complete"),
    (640, "shutdown"),
    (704, "failed"),
    (768, "rejected"),
    (800, "remove"),
    (832, "orphaned"),
]);
pub(super) const TASK: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(TASK_SPEC)),
    (4, "service_id", ONE, Text),
    (5, "slot", ONE, Uint),
    (6, "node_id", ONE, Text),
    (7, "annotations", ONE, In(ANNOTATIONS)),
    (8, "service_annotations", ONE, In(ANNOTATIONS)),
    (9, "status", ONE, In(&[
        (1, "timestamp", ONE, Time),
        (2, "state", ONE, TASK_STATE),
        (3, "message", ONE, Text),
        (4, "err", ONE, Text),
        (5, "container", ONE, In(&[
            (1, "container_id", ONE, Text),
            (2, "pid", ONE, Int),
            (3, "exit_code", ONE, Int),
        ])),
        (6, "port_status", ONE, In(&[(1, "ports", MANY, In(PORT))])),
        (7, "applied_by", ONE, Text),
        (8, "applied_at", ONE, Time),
    ])),
    (10, "desired_state", ONE, TASK_STATE),
    (11, "networks", MANY, In(ATTACHMENT)),
    (12, "endpoint", ONE, In(ENDPOINT)),
    (13, "log_driver", ONE, In(DRIVER)),
    (14, "spec_version", ONE, In(VERSION)),
    (15, "assigned_generic_resources", MANY, In(GENERIC_RESOURCE)),
    (16, "job_iteration", ONE, In(VERSION)),
    (17, "volumes", MANY, In(&[(1, "id", ONE, Text), (2, "source", ONE, Text), (3, "target", ONE, Text)])),
];

const DESCRIPTION: Message = &[
    (1, "hostname", ONE, Text),
    (2, "platform", ONE, In(PLATFORM)),
    (3, "resources", ONE, In(RESOURCES)),
    (4, "engine", ONE, In(&[
        (1, "engine_version", ONE, Text),
        (2, "labels", MANY, Map),
        (3, "plugins", MANY, In(&[(1, "type", ONE, Text), (2, "name", ONE, Text)])),
    ])),
    (5, "tls_info", ONE, In(&[
        (1, "trust_root", ONE, Text),
        (2, "cert_issuer_subject", ONE, Bytes),
        (3, "cert_issuer_public_key", ONE, Bytes),
    ])),
    (6, "fips", ONE, Bool),
    (7, "csi_info", MANY, In(&[
        (1, "plugin_name", ONE, Text),
        (2, "node_id", ONE, Text),
        (3, "max_volumes_per_node", ONE, Int),
        (4, "accessible_topology", ONE, In(TOPOLOGY)),
    ])),
];
const REACHABILITY: FieldType = One(&[(0, "unknown"), (1, "unreachable"), (2, "reachable")]);
const AVAILABILITY: FieldType = One(&[(0, "active"), (1, "pause"), (2, "drain")]);
pub(super) const NODE: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(&[
        (1, "annotations", ONE, In(ANNOTATIONS)),
        (2, "desired_role", ONE, ROLE),
        (3, "membership", ONE, One(&[(0, "pending"), (1, "accepted")])),
        (4, "availability", ONE, AVAILABILITY),
    ])),
    (4, "description", ONE, In(DESCRIPTION)),
    (5, "status", ONE, In(&[
        (1, "state", ONE, One(&[(0, "unknown"), (1, "down"), (2, "ready"), (3, "disconnected")])),
        (2, "message", ONE, Text),
        (3, "addr", ONE, Text),
    ])),
    (6, "manager_status", ONE, In(&[
        (1, "raft_id", ONE, Uint),
        (2, "addr", ONE, Text),
        (3, "leader", ONE, Bool),
        (4, "reachability", ONE, REACHABILITY),
    ])),
    (7, "attachment", ONE, In(ATTACHMENT)),
    (8, "certificate", ONE, In(&[
        (1, "role", ONE, ROLE),
        (2, "csr", ONE, Text),
        (3, "status", ONE, In(&[
            (1, "state", ONE, One(&[
                (0, "unknown"),
                (1, "renew"),
                (2, "pending"),
                (3, "issued"),
                (4, "failed"),
                (5, "rotate"),
            ])),
            (2, "err", ONE, Text),
        ])),
        (4, "certificate", ONE, Text),
        (5, "cn", ONE, Text),
    ])),
    (9, "role", ONE, ROLE),
    (10, "attachments", MANY, In(ATTACHMENT)),
    (11, "vxlan_udp_port", ONE, Uint),
];

const KEY: Message = &[
    (1, "subsystem", ONE, Text),
    (2, "algorithm", ONE, Uint),
    (3, "key", ONE, Hidden),
    (4, "lamport_time", ONE, Uint),
];
const CA_CONFIG: Message = &[
    (1, "node_cert_expiry", ONE, Span),
    (2, "external_cas", MANY, In(&[
        (1, "protocol", ONE, One(&[(0, "cfssl")])),
        (2, "url", ONE, Text),
        (3, "options", MANY, Map),
        (4, "ca_cert", ONE, Text),
    ])),
    (3, "signing_ca_cert", ONE, Text),
    (4, "signing_ca_key", ONE, Hidden),
    (5, "force_rotate", ONE, Uint),
];
pub(super) const CLUSTER: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(&[
        (1, "annotations", ONE, In(ANNOTATIONS)),
        (2, "acceptance_policy", ONE, Hidden),
        (3, "orchestration", ONE, In(&[(1, "task_history_retention_limit", ONE, Int)])),
        (4, "raft", ONE, In(&[
            (1, "snapshot_interval", ONE, Uint),
            (2, "keep_old_snapshots", ONE, Uint),
            (3, "log_entries_for_slow_followers", ONE, Uint),
            (4, "heartbeat_tick", ONE, Uint),
            (5, "election_tick", ONE, Uint),
        ])),
        (5, "dispatcher", ONE, In(&[(1, "heartbeat_period", ONE, Span)])),
        (6, "ca_config", ONE, In(CA_CONFIG)),
        (7, "task_defaults", ONE, In(&[(1, "log_driver", ONE, In(DRIVER))])),
        (8, "encryption_config", ONE, In(&[(1, "auto_lock_managers", ONE, Bool)])),
    ])),
    (4, "root_ca", ONE, In(&[
        (1, "ca_key", ONE, Hidden),
        (2, "ca_cert", ONE, Text),
        (3, "ca_cert_hash", ONE, Text),
        (4, "join_tokens", ONE, In(&[(1, "worker", ONE, Hidden), (2, "manager", ONE, Hidden)])),
        (5, "root_rotation", ONE, In(&[
            (1, "ca_cert", ONE, Text),
            (2, "ca_key", ONE, Hidden),
            (3, "cross_signed_ca_cert", ONE, Text),
        ])),
        (6, "last_forced_rotation", ONE, Uint),
    ])),
    (5, "network_bootstrap_keys", MANY, In(KEY)),
    (6, "encryption_key_lamport_clock", ONE, Uint),
    (8, "blacklisted_certificates", MANY, Hidden),
    (9, "unlock_keys", MANY, In(KEY)),
    (10, "fips", ONE, Bool),
    (11, "default_address_pool", MANY, Text),
    (12, "subnet_size", ONE, Uint),
    (13, "vxlan_udp_port", ONE, Uint),
];

pub(super) const SECRET: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(&[
        (1, "annotations", ONE, In(ANNOTATIONS)),
        (2, "data", ONE, Hidden),
        (3, "templating", ONE, In(DRIVER)),
        (4, "driver", ONE, In(DRIVER)),
    ])),
    (4, "internal", ONE, Bool),
];
pub(super) const CONFIG: Message = SECRET;
pub(super) const RESOURCE: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "annotations", ONE, In(ANNOTATIONS)),
    (4, "kind", ONE, Text),
    (5, "payload", ONE, In(ANY)),
];
pub(super) const EXTENSION: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "annotations", ONE, In(ANNOTATIONS)),
    (4, "description", ONE, Text),
];
pub(super) const VOLUME: Message = &[
    (1, "id", ONE, Text),
    (2, "meta", ONE, In(META)),
    (3, "spec", ONE, In(&[
        (1, "annotations", ONE, In(ANNOTATIONS)),
        (2, "group", ONE, Text),
        (3, "driver", ONE, In(DRIVER)),
        (4, "access_mode", ONE, In(&[
            (1, "scope", ONE, One(&[(0, "single_node"), (1, "multi_node")])),
            (2, "sharing", ONE, One(&[(0, "none"), (1, "read_only"), (2, "one_writer"), (3, "all")])),
            (3, "block", ONE, In(&[])),
            (4, "mount", ONE, In(&[(1, "fs_type", ONE, Text), (2, "mount_flags", MANY, Text)])),
        ])),
        (5, "secrets", MANY, In(&[(1, "key", ONE, Text), (2, "secret", ONE, Text)])),
        (6, "accessibility_requirements", ONE, In(&[
            (1, "requisite", MANY, In(TOPOLOGY)),
            (2, "preferred", MANY, In(TOPOLOGY)),
        ])),
        (7, "capacity_range", ONE, In(&[(1, "required_bytes", ONE, Int), (2, "limit_bytes", ONE, Int)])),
        (8, "availability", ONE, AVAILABILITY),
    ])),
    (4, "publish_status", MANY, In(&[
        (1, "node_id", ONE, Text),
        (2, "state", ONE, One(&[
            (0, "pending_publish"),
            (1, "published"),
            (2, "pending_node_unpublish"),
            (3, "pending_unpublish"),
        ])),
        (3, "publish_context", MANY, Map),
        (5, "message", ONE, Text),
    ])),
    (5, "volume_info", ONE, In(&[
        (1, "capacity_bytes", ONE, Int),
        (2, "volume_context", MANY, Map),
        (3, "volume_id", ONE, Text),
        (4, "accessible_topology", MANY, In(TOPOLOGY)),
    ])),
    (6, "pending_delete", ONE, Bool),
];
