package convert

// Explanations that several keys share.
const (
	noDocker       = "Troupe has no Docker API; remove this if the app can do without it, or keep the service on Docker"
	useAnInterval  = "set pull_policy to daily, weekly or an interval such as every_12h"
	tmpfsMode      = "every user can write and execute files in a tmpfs"
	useExternalPVC = `create a PVC for this storage, and declare the volume with "external: true"`
)

type treatment int

const (
	translated treatment = iota // the translation can still report particular values
	ignored                     // a warning
	rejected                    // an error
)

// keyRule is the treatment of some keys, and of all keys below them.
type keyRule struct {
	treatment treatment
	parents   string // separated by spaces; "*" stands for a name that the user chooses
	keys      string // separated by spaces
	message   string
}

// keyRules covers the whole Compose specification, which TestEveryKeyOfTheSpecificationHasARule verifies.
var keyRules = []keyRule{
	// compose-go resolves these while it loads the project.
	{translated, "", "name version include", ""},
	{translated, "services.*", "extends env_file profiles", ""},

	{translated, "services.*", `annotations build cap_add cap_drop command container_name cpu_period cpu_quota cpus
		dns_opt dns_search entrypoint environment expose extra_hosts gpus group_add hostname image init ipc links mem_limit
		mem_reservation network_mode pid platform post_start.command pre_stop.command privileged pull_policy read_only
		restart runtime scale security_opt shm_size stdin_open stop_grace_period stop_signal sysctls tmpfs tty
		use_api_socket user volumes_from working_dir networks.*.aliases`, ""},
	{translated, "services.*.configs services.*.secrets", "source target uid gid mode", ""},
	{translated, "services.*.depends_on.*", "condition required restart", ""},
	{translated, "services.*.deploy", "replicas restart_policy.condition restart_policy.max_attempts update_config.order", ""},
	{translated, "services.*.deploy.resources", "limits.cpus limits.memory reservations.cpus reservations.memory reservations.devices", ""},
	{translated, "services.*.devices", "source target permissions", ""}, // a privileged container has all permissions
	{translated, "services.*.healthcheck", "disable interval retries start_interval start_period test timeout", ""},
	{translated, "services.*.ports", "host_ip mode protocol published target", ""}, // both modes are the same outside Swarm
	{translated, "services.*.volumes", `type source target read_only bind.create_host_path bind.propagation image.subpath
		tmpfs.size volume.nocopy volume.subpath`, ""},
	{translated, "networks.*", "name driver external internal", ""},
	{translated, "volumes.*", "name driver driver_opts external", ""},
	{translated, "configs.* secrets.*", "name environment external file", ""},
	{translated, "configs.*", "content", ""},

	{ignored, "services.*", "labels label_file deploy.labels", "nothing reads Docker's labels, so replace a proxy's with x-troupe.host"},
	{ignored, "networks.* volumes.* configs.* secrets.* services.*.volumes.volume", "labels", "nothing reads Docker's labels"},
	{ignored, "services.*", "attach logging", `the node collects and rotates all output, which "troupe logs" shows`},
	{ignored, "services.*", "develop", `run "troupe compose up" again after a change`},
	{ignored, "services.*", "dns", "cluster DNS forwards to the node's resolvers, or to dns.upstreams of its configuration"},
	{ignored, "services.*", "domainname uts", "set the full name in hostname"},
	{ignored, "services.*", "pull_refresh_after", useAnInterval},
	{ignored, "services.*", "ulimits", `nofile is already 1048576 or the host's limit, and "cap_add: [IPC_LOCK]" lifts memlock`},
	{ignored, "services.*", "pids_limit deploy.resources.limits.pids", "the node's --pod-pids-limit applies"},
	{ignored, "services.*", "cpu_count cpu_percent cpu_rt_period cpu_rt_runtime cpu_shares cpuset", "use cpus or deploy.resources"},
	{ignored, "services.*", "mem_swappiness memswap_limit oom_kill_disable oom_score_adj", "use mem_limit and mem_reservation"},
	{ignored, "services.*", "blkio_config cgroup cgroup_parent isolation storage_opt userns_mode", "the node sets this for all pods"},
	{ignored, "services.*.deploy", `endpoint_mode mode placement resources.reservations.generic_resources restart_policy.delay
		restart_policy.window rollback_config update_config.delay update_config.failure_action
		update_config.max_failure_ratio update_config.monitor update_config.parallelism`, "it applies only to Docker Swarm"},
	{ignored, "services.*.ports", "name app_protocol", "it only describes the port"},
	{ignored, "services.*.volumes", "consistency bind.recursive bind.selinux", "a host path is mounted as it is, with its submounts"},
	{ignored, "services.*.volumes", "tmpfs.mode", tmpfsMode},
	{ignored, "services.*", "mac_address", "the pod network assigns addresses"},
	{ignored, "services.*.networks.*", "driver_opts gw_priority interface_name link_local_ips mac_address priority", "a pod has one interface for all networks"},
	{ignored, "services.*.networks.*", "use_service_name_alias", "a service's name always resolves"},
	{ignored, "networks.*", "attachable driver_opts enable_ipv4 enable_ipv6 ipam", "all networks use the pod network and its addresses"},

	{rejected, "services.*.networks.*", "ipv4_address ipv6_address", "a pod has no fixed address; remove the key, and connect to the service by name"},
	{rejected, "services.*", "credential_spec", "applies only to Windows containers; remove it"},
	{rejected, "services.*", "device_cgroup_rules", `a pod has no device rules; replace them with "privileged: true"`},
	{rejected, "services.*", "external_links", "the container is outside the project; join an external network, and connect to SERVICE.NAMESPACE"},
	{rejected, "services.*", "models provider", "needs a plugin of Docker; run it as a service with an image"},
	{rejected, "", "models", "needs Docker Model Runner; run a model server as a service"},
	{rejected, "", "jobs", `is not supported; use a service with restart: "no", or "troupe create cronjob"`},
	{rejected, "services.*", "pre_start", "is not supported; make it a service, and depend on it with service_completed_successfully"},
	{rejected, "services.*", "umask", "a pod has no such setting; call umask in the entrypoint"},
	{rejected, "services.*.post_start services.*.pre_stop", "environment privileged user working_dir", "a hook runs with the container's settings; remove the key, or make the hook a service"},
	{rejected, "secrets.*", "driver driver_opts template_driver", "needs Docker Swarm; use file or environment"},
	{rejected, "configs.*", "template_driver", "needs Docker Swarm; use content with variables"},
}
