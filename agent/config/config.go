// Package config defines the agent's configuration. The keys of the YAML file, the flags that
// override them, their validation and the JSON schema are all derived from the [Config] type.
package config

import (
	"cmp"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/floating"
	"github.com/troupe-sh/troupe/dns/custom"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// Config is the agent's configuration. Each field has these tags:
//
//	json     the key in the file
//	flag     the flag of "troupe up"; without one, only the file can set the key
//	doc      the description in the help, the schema and docs/reference/configuration.md
//	default  the default value
//	env      environment variables that supply a missing value, in order of precedence
//	format   the name of a validation in formats
//	list     the value is a comma-separated list, and a repeated flag appends to it
//	enum     the allowed values
//	min max  the allowed range
//	reload   a running agent applies a change on SIGHUP; other keys need a restart
type Config struct {
	Name                string   `json:"name,omitempty" flag:"name" format:"name" doc:"Name of this node (default the name that it already has; for a new node, the host name)"`
	DataDir             string   `json:"dataDir,omitempty" flag:"data-dir" format:"path" default:"/var/lib/troupe" doc:"Directory for persistent state: the datastore, keys, volumes and logs"`
	RunDir              string   `json:"runDir,omitempty" flag:"run-dir" format:"path" default:"/run/troupe" doc:"Directory for runtime state, cleared on reboot"`
	Socket              string   `json:"socket,omitempty" flag:"socket" format:"socket" doc:"Path of the agent's unix socket (default RUN-DIR/troupe.sock)"`
	Containerd          string   `json:"containerd,omitempty" flag:"containerd" format:"path" doc:"Path of containerd's socket (default the host's containerd if it is running, otherwise the agent starts its own)"`
	ContainerdNamespace string   `json:"containerdNamespace,omitempty" flag:"containerd-namespace" format:"containerd-namespace" doc:"containerd namespace for this agent's exclusive use (default the one that it already has; for a new node, troupe, with a suffix if the data directory is not the default one)"`
	CgroupParent        string   `json:"cgroupParent,omitempty" flag:"cgroup-parent" format:"cgroup" doc:"Parent cgroup of all pods, for this agent's exclusive use (default the one that it already has; for a new node, troupe, with a suffix if the data directory is not the default one)"`
	PodCIDR             string   `json:"podCIDR,omitempty" flag:"pod-cidr" format:"pod-cidr" default:"10.244.0.0/16" doc:"IPv4 range for the pods of the whole cluster, and for dual-stack a comma and an IPv6 range; each node gets a subnet of each. If it is not set, an existing node keeps its range, and a new node avoids the host's networks"`
	NodeCIDRMaskSize    int      `json:"nodeCIDRMaskSize,omitempty" flag:"node-cidr-mask-size" min:"16" max:"24" default:"24" doc:"Prefix length of the pod subnet of new nodes: 24 fits 253 pods, 23 fits 509. Set the same value on every server"`
	MaxPods             int      `json:"maxPods,omitempty" flag:"max-pods" min:"1" max:"5000" default:"110" doc:"Maximum number of pods on this node; the size of its pod subnet also limits the number"`
	ServiceCIDR         string   `json:"serviceCIDR,omitempty" flag:"service-cidr" format:"service-cidr" default:"10.96.0.0/16" doc:"IPv4 range for the cluster IPs of Services, and for dual-stack a comma and an IPv6 range; they must not overlap the pod ranges. Cluster DNS uses the tenth IPv4 address. If it is not set, an existing node keeps its range, and a new node avoids the host's networks"`
	ClusterDomain       string   `json:"clusterDomain,omitempty" flag:"cluster-domain" format:"name" default:"cluster.local" doc:"DNS domain of the cluster; a Service is named SERVICE.NAMESPACE.svc.DOMAIN"`
	Cluster             string   `json:"cluster,omitempty" flag:"cluster" format:"name" doc:"Name of the cluster (default the name of its first server); Consul requires it"`
	Consul              string   `json:"consul,omitempty" flag:"consul" env:"CONSUL_HTTP_ADDR" format:"consul" doc:"Address of Consul, if nodes should also discover each other through it: HOST:PORT, https://HOST:PORT or unix:///PATH (default $CONSUL_HTTP_ADDR)"`
	ConsulToken         string   `json:"consulToken,omitempty" flag:"consul-token" env:"CONSUL_HTTP_TOKEN_FILE" format:"path" doc:"File with the Consul ACL token (default $CONSUL_HTTP_TOKEN_FILE, otherwise the token in $CONSUL_HTTP_TOKEN)"`
	ConsulCA            string   `json:"consulCA,omitempty" flag:"consul-ca" env:"CONSUL_CACERT CONSUL_CAPATH" format:"path" doc:"CA file, or directory of CA files, for verifying Consul's certificate (default $CONSUL_CACERT or $CONSUL_CAPATH, otherwise the host's CAs)"`
	ConsulCert          string   `json:"consulCert,omitempty" flag:"consul-cert" env:"CONSUL_CLIENT_CERT" format:"path" doc:"File with the TLS client certificate for Consul (default $CONSUL_CLIENT_CERT)"`
	ConsulKey           string   `json:"consulKey,omitempty" flag:"consul-key" env:"CONSUL_CLIENT_KEY" format:"path" doc:"File with the private key of the TLS client certificate for Consul (default $CONSUL_CLIENT_KEY)"`
	ConsulServerName    string   `json:"consulServerName,omitempty" flag:"consul-server-name" env:"CONSUL_TLS_SERVER_NAME" format:"name" doc:"Server name expected in Consul's certificate, if it differs from the host in Consul's address (default $CONSUL_TLS_SERVER_NAME)"`
	Advertise           string   `json:"advertise,omitempty" flag:"advertise" format:"advertise" doc:"IPv4 address at which other nodes and clients reach this node, and for dual-stack optionally a comma and its IPv6 address (default the address from which the node joined, otherwise that of the host's default route); if it is a public address behind NAT, only clients use it"`
	TLSSANs             string   `json:"tlsSAN,omitempty" flag:"tls-san" format:"sans" list:"true" doc:"Comma-separated DNS names and IP addresses to add to this server's API certificate; the flag can be repeated"`
	Port                int      `json:"port,omitempty" flag:"port" min:"1" max:"65534" default:"7420" doc:"TLS port of the API, for clients and other nodes; the next higher port carries actor messages between nodes"`
	KubeletPort         int      `json:"kubeletPort,omitempty" flag:"kubelet-port" min:"0" max:"65535" default:"10250" doc:"TLS port of the kubelet API, which Prometheus and metrics-server scrape; 0 turns it off"`
	LoopbackAPIPort     int      `json:"loopbackAPIPort,omitempty" flag:"loopback-api-port" min:"0" max:"65535" default:"0" doc:"Port at 127.0.0.1 on which this node, even a worker node, serves the API and fails over between servers, for add-ons that replace kube-proxy; 0 turns it off"`
	AddressPool         string   `json:"addressPool,omitempty" flag:"address-pool" format:"address-pool" list:"true" doc:"Unused addresses of the nodes' subnet that become floating addresses for the API, the ingress and LoadBalancer Services: comma-separated ranges (10.0.0.200-10.0.0.209) and CIDRs, of IPv6 only in a dual-stack cluster. Set it on one server; none removes the pool"`
	Authentication      string   `json:"authenticationConfig,omitempty" flag:"authentication-config" format:"path" reload:"true" doc:"Kubernetes AuthenticationConfiguration file that lists the OpenID Connect (OIDC) providers for user login"`
	PublicMetrics       bool     `json:"publicMetrics,omitempty" flag:"public-metrics" default:"false" reload:"true" doc:"Serve the agent's metrics to unauthenticated clients"`
	LogLevel            string   `json:"logLevel,omitempty" flag:"log-level" enum:"debug info warn error" default:"info" reload:"true" doc:"Log level of the agent: debug, info, warn or error"`
	OTLPEndpoint        string   `json:"otlpEndpoint,omitempty" flag:"otlp-endpoint" format:"http" doc:"OpenTelemetry (OTLP over gRPC) endpoint to export traces to, such as http://collector:4317; \"troupe trace\" works without one"`
	RestartBackoff      Duration `json:"restartBackoff,omitempty" flag:"restart-backoff" min:"1ms" max:"5m" default:"10s" doc:"Initial CrashLoopBackOff delay, applied before a container's second restart; it doubles up to 5m"`
	RestartBackoffFloor Duration `json:"restartBackoffFloor,omitempty" flag:"restart-backoff-floor" min:"1ms" max:"5m" default:"1s" doc:"Lowest cap that a pod can set for its CrashLoopBackOff delay with the annotation troupe.sh/max-restart-backoff"`
	PodPidsLimit        int      `json:"podPidsLimit,omitempty" flag:"pod-pids-limit" min:"16" max:"4194304" default:"4096" doc:"Maximum number of processes and threads in one pod"`
	ExclusiveCores      bool     `json:"exclusiveCores,omitempty" flag:"exclusive-cores" default:"false" doc:"Give exclusive CPU cores to each Guaranteed pod that requests whole cores; all other pods share the remaining cores"`
	SeccompDefault      bool     `json:"seccompDefault,omitempty" flag:"seccomp-default" default:"true" doc:"Apply the RuntimeDefault seccomp profile to containers that specify none; false runs them unconfined, as Kubernetes does"`
	UnsafeSysctls       string   `json:"allowedUnsafeSysctls,omitempty" flag:"allowed-unsafe-sysctls" format:"sysctls" default:"*" doc:"Comma-separated sysctls, or prefixes ending in *, that pods may set besides the safe ones; * allows all namespaced sysctls, and an empty value only the safe ones, as Kubernetes does"`
	DenyExternalIPs     bool     `json:"denyServiceExternalIPs,omitempty" flag:"deny-service-external-ips" default:"false" doc:"Reject new externalIPs in Services, with Kubernetes' DenyServiceExternalIPs admission plugin. Set it on every server"`
	Runtimes            string   `json:"runtimes,omitempty" flag:"runtimes" format:"runtimes" doc:"RuntimeClass handlers in addition to runc, each a containerd shim or a runc-compatible binary: kata=io.containerd.kata.v2,crun=/usr/bin/crun"`
	KubeletDir          string   `json:"kubeletDir,omitempty" flag:"kubelet-dir" format:"absolute" default:"/var/lib/kubelet" doc:"Directory where CSI and DRA drivers register and where CSI, NFS and iSCSI volumes are mounted; it must match the drivers' manifests"`
	CDIDirs             string   `json:"cdiDirs,omitempty" flag:"cdi-dirs" format:"path" default:"/etc/cdi:/var/run/cdi" doc:"Colon-separated directories with Container Device Interface (CDI) specifications"`
	DeviceOwnership     bool     `json:"deviceOwnershipFromSecurityContext,omitempty" flag:"device-ownership-from-security-context" default:"false" doc:"Make a container's runAsUser and runAsGroup the owner of its block volumes and of the devices from device plugins, like containerd's device_ownership_from_security_context"`
	CertsDir            string   `json:"certsDir,omitempty" flag:"certs-dir" format:"path" default:"/etc/troupe/certs.d" doc:"Directory of image registry settings in containerd's format: HOST/hosts.toml configures certificates, mirrors and plain HTTP"`
	ResolvConf          string   `json:"resolvConf,omitempty" flag:"resolv-conf" format:"path" doc:"File in the format of resolv.conf that pods and the cluster DNS use instead of the host's; /dev/null inherits nothing"`
	RegistryAuth        string   `json:"registryAuth,omitempty" flag:"registry-auth" format:"path" reload:"true" doc:"Registry credentials for all pods, in the format of Docker's config.json; they are tried after a pod's imagePullSecrets"`
	HistoryAge          Duration `json:"historyAge,omitempty" flag:"history-age" min:"1h" max:"87600h" default:"168h" reload:"true" doc:"How long a server keeps the change history that \"troupe history\" shows"`
	HistorySize         int      `json:"historySize,omitempty" flag:"history-size" min:"1" max:"1048576" default:"1024" reload:"true" doc:"Maximum disk space for the change history, in megabytes; the oldest changes are deleted first"`
	ImageGC             ImageGC  `json:"imageGC,omitempty" doc:"Garbage collection of unused images"`
	Failure             Failure  `json:"failure,omitempty" doc:"Timeouts for node failure detection; set the same values on every server"`
	Limits              Limits   `json:"limits,omitempty" doc:"Limits on concurrent API requests"`
	Audit               Audit    `json:"audit,omitempty" doc:"Audit logging of API requests"`

	NodePortRange      string `json:"serviceNodePortRange,omitempty" flag:"service-node-port-range" format:"port-range" default:"30000-32767" doc:"Range of the node ports of Services. Set the same value on every server"`
	LocalhostNodePorts bool   `json:"localhostNodePorts,omitempty" flag:"localhost-node-ports" default:"true" doc:"Serve node ports at 127.0.0.1 as well, to this host only"`
	LoadBalancer       bool   `json:"loadBalancer,omitempty" flag:"load-balancer" default:"true" doc:"Give LoadBalancer Services their addresses; false leaves that to an add-on such as MetalLB. Set the same value on every server"`
	DNS                DNS    `json:"dns,omitempty" doc:"Additions to the cluster DNS; set the same on every node"`

	Escalation bool `json:"escalation,omitempty" flag:"escalation" default:"true" doc:"Try a replacement of a failing pod on another node, and keep new pods and Service traffic away from nodes that cannot start containers or whose pods are unreachable. Set the same value on every server"`

	PodNetwork      string `json:"podNetwork,omitempty" flag:"pod-network" enum:"builtin cni" doc:"Source of the pods' interfaces and addresses: builtin, or cni for CNI plugins (default that of the node's cluster; for a new cluster, builtin)"`
	ServiceRules    bool   `json:"serviceRules,omitempty" flag:"service-rules" default:"true" doc:"Forward the traffic of Services on this node; false leaves that to a CNI plugin or to kube-proxy"`
	NetworkPolicies bool   `json:"networkPolicies,omitempty" flag:"network-policies" default:"true" doc:"Enforce NetworkPolicies on this node; false leaves that to a CNI plugin"`
	CNI             CNI    `json:"cni,omitempty" doc:"CNI plugins, which replace or extend the built-in pod network"`

	Node Node `json:"node,omitempty" doc:"Labels, taints and cloud settings of this node"`

	ImageCredentialProvider ImageCredentialProvider `json:"imageCredentialProvider,omitempty" doc:"Plugins that supply credentials for image registries"`

	Ingress Ingress `json:"ingress,omitempty" doc:"The built-in ingress"`

	WireGuard WireGuard `json:"wireguard,omitempty" doc:"The encrypted mesh between nodes"`

	DeletedLogs DeletedLogs `json:"deletedLogs,omitempty" doc:"Retention of the container logs of deleted pods"`

	Shutdown  Shutdown  `json:"shutdown,omitempty" doc:"Graceful termination of pods when the host shuts down or reboots"`
	Snapshots Snapshots `json:"snapshots,omitempty" doc:"Scheduled snapshots of the cluster state; set the same on every server"`

	ReleaseKey string `json:"releaseKey,omitempty" flag:"release-key" format:"path" doc:"File with minisign public keys, read at each upgrade; the node refuses a release that none of them has signed. Set it on every node"`

	HostLogDir string `json:"hostLogDir,omitempty" flag:"host-log-dir" format:"host-log-dir" doc:"Directory in which container logs appear for log shippers, in pods and containers; none turns this off (default $TROUPE_HOST_LOG_DIR, otherwise /var/log)"`
}

// Shutdown configures the graceful node shutdown; see docs/operate/shutdown.md.
type Shutdown struct {
	GracePeriod  Duration `json:"gracePeriod,omitempty" flag:"shutdown-grace-period" min:"0s" max:"20m" default:"60s" doc:"Total time that pods get to terminate when the host shuts down; 0s turns graceful node shutdown off"`
	CriticalPods Duration `json:"gracePeriodCriticalPods,omitempty" flag:"shutdown-grace-period-critical-pods" min:"0s" max:"10m" default:"10s" doc:"Part of the shutdown grace period that is reserved for critical pods, which terminate last; at most half of it is reserved"`
}

// Snapshots configures the scheduled state snapshots; see docs/operate/backup.md.
type Snapshots struct {
	Interval   Duration `json:"interval,omitempty" flag:"snapshot-interval" min:"0s" max:"8760h" default:"12h" doc:"Time between state snapshots, which are saved in DATA-DIR/snapshots on each server and in a backup repository; 0s turns them off"`
	Keep       int      `json:"keep,omitempty" flag:"snapshot-keep" min:"1" max:"10000" default:"7" doc:"Number of scheduled state snapshots to keep on each server and in the repository"`
	Repository string   `json:"repository,omitempty" flag:"snapshot-repository" format:"name" doc:"Backup repository for state snapshots, or none (default the repository named default, otherwise the oldest)"`
}

// ImageGC has the thresholds of kubelet's image garbage collection.
type ImageGC struct {
	HighPercent int      `json:"highPercent,omitempty" min:"1" max:"100" default:"85" reload:"true" doc:"Disk usage, in percent, at which image garbage collection starts; 100 turns it off"`
	LowPercent  int      `json:"lowPercent,omitempty" min:"0" max:"99" default:"80" reload:"true" doc:"Disk usage, in percent, at which image garbage collection stops"`
	MinAge      Duration `json:"minAge,omitempty" min:"0s" max:"24h" default:"2m" reload:"true" doc:"Minimum time for which an image is kept after it was pulled or last used"`
}

// Failure has the timeouts of node failure detection; see docs/operate/failures.md.
type Failure struct {
	Silence     Duration `json:"silence,omitempty" min:"2s" max:"10m" default:"4s" doc:"Time without a heartbeat after which a node is marked as unreachable"`
	Unreachable Duration `json:"unreachable,omitempty" min:"1ms" max:"24h" default:"250ms" doc:"How long pods stay bound to an unreachable node, unless they have their own toleration for node.kubernetes.io/unreachable"`
	NotReady    Duration `json:"notReady,omitempty" min:"1ms" max:"24h" default:"30s" doc:"How long pods with a controller stay bound to a node that reports NotReady, unless they have their own toleration for node.kubernetes.io/not-ready"`
	Hold        Duration `json:"hold,omitempty" min:"1ms" max:"24h" default:"5m" doc:"How long evictions are suspended when many nodes become unreachable at the same time"`
	Lease       Duration `json:"lease,omitempty" min:"5s" max:"1h" default:"15s" doc:"How long an unreachable node can keep running at-most-once pods; their replacements start slightly later than that"`
	Election    Duration `json:"election,omitempty" min:"100ms" max:"5s" default:"500ms" doc:"Raft election timeout: how long servers wait for a leader that does not respond before they elect another; at most a sixth of failure.lease"`
}

// Limits bound the concurrent requests of clients; docs/reference/resources.md has the rules.
type Limits struct {
	Reads   int `json:"reads,omitempty" min:"1" max:"100000" default:"400" reload:"true" doc:"Maximum number of concurrent read requests, of which one user gets at most half; further requests wait briefly, or get status 429. The group system:masters is exempt"`
	Writes  int `json:"writes,omitempty" min:"1" max:"100000" default:"200" reload:"true" doc:"Maximum number of concurrent write requests, of which one user gets at most half; further requests wait briefly, or get status 429. The group system:masters is exempt"`
	Watches int `json:"watches,omitempty" min:"1" max:"1000000" default:"1000" reload:"true" doc:"Maximum number of open watches and streams per user; the service accounts of one namespace together get twice as many"`
}

// Audit has kube-apiserver's flags.
type Audit struct {
	PolicyFile string `json:"policyFile,omitempty" flag:"audit-policy-file" format:"path" reload:"true" doc:"Audit policy file (audit.k8s.io/v1 Policy) that selects the requests to log and their level; without one, audit logging is off"`
	LogPath    string `json:"logPath,omitempty" flag:"audit-log-path" format:"path" reload:"true" doc:"Path of the audit log (default DATA-DIR/audit/audit.log)"`
	MaxSize    int    `json:"maxSize,omitempty" flag:"audit-log-maxsize" min:"1" max:"100000" default:"100" reload:"true" doc:"Size, in megabytes, at which the audit log is rotated"`
	MaxBackups int    `json:"maxBackups,omitempty" flag:"audit-log-maxbackup" min:"0" max:"100000" default:"10" reload:"true" doc:"Number of rotated audit logs to keep; 0 keeps all"`
	MaxAge     int    `json:"maxAge,omitempty" flag:"audit-log-maxage" min:"0" max:"36500" default:"366" reload:"true" doc:"Number of days to keep rotated audit logs; 0 means no age limit"`
}

// Duration is a [time.Duration] that is encoded as text, such as 10s.
type Duration struct{ time.Duration }

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// OptionalBool is a boolean key whose default depends on the cluster.
type OptionalBool string

// The values of an [OptionalBool].
const (
	Unset OptionalBool = ""
	True  OptionalBool = "true"
	False OptionalBool = "false"
)

// Dirs returns the data and run directories.
func (c *Config) Dirs() agentdirs.Dirs { return agentdirs.Dirs{Data: c.DataDir, Run: c.RunDir} }

// key is a leaf field of [Config].
type key struct {
	path  string // dotted path in the file, such as limits.reads
	field reflect.StructField
	value reflect.Value
}

func (k key) flag() string { return k.field.Tag.Get("flag") }

// keys returns the leaf fields of c in declaration order.
func keys(c *Config) (all []key) {
	var add func(path string, v reflect.Value)
	add = func(path string, v reflect.Value) {
		for f, value := range v.Fields() {
			k := key{path: path + keyName(f), field: f, value: value}
			if isObject(f.Type) {
				add(k.path+".", k.value)
			} else {
				all = append(all, k)
			}
		}
	}
	add("", reflect.ValueOf(c).Elem())
	return all
}

// keyName returns the field's key in the file.
func keyName(f reflect.StructField) string {
	n, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return n
}

var durationType = reflect.TypeFor[Duration]()

var optionalBoolType = reflect.TypeFor[OptionalBool]()

func isBool(t reflect.Type) bool { return t.Kind() == reflect.Bool || t == optionalBoolType }

func isObject(t reflect.Type) bool { return t.Kind() == reflect.Struct && t != durationType }

// Default returns the default configuration.
func Default() *Config {
	c := &Config{}
	for _, k := range keys(c) {
		if text := k.field.Tag.Get("default"); text != "" {
			if err := k.set(text); err != nil {
				panic(fmt.Errorf("default of %s: %w", k.path, err))
			}
		}
	}
	return c
}

// set parses text, stores the value and validates it.
func (k key) set(text string) error {
	switch {
	case k.field.Type == durationType:
		d, err := time.ParseDuration(text)
		if err != nil {
			return fmt.Errorf("%q is not a duration: use a value such as 500ms, 10s or 5m", text)
		}
		k.value.Set(reflect.ValueOf(Duration{d}))
	case k.field.Type.Kind() == reflect.Int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%q is not an integer", text)
		}
		k.value.SetInt(int64(n))
	case isBool(k.field.Type):
		enabled, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%q is neither true nor false", text)
		}
		if k.field.Type == optionalBoolType {
			k.value.SetString(strconv.FormatBool(enabled))
		} else {
			k.value.SetBool(enabled)
		}
	default:
		k.value.SetString(text)
	}
	return k.check()
}

// check validates the key's value against its tags.
func (k key) check() error {
	tag := k.field.Tag
	switch v := k.value.Interface().(type) {
	case Duration:
		low, high := bounds(tag, time.ParseDuration)
		if v.Duration < low || v.Duration > high {
			return fmt.Errorf("%s is not between %s and %s", v, tag.Get("min"), tag.Get("max"))
		}
	case int:
		low, high := bounds(tag, strconv.Atoi)
		if v < low || v > high {
			return fmt.Errorf("%d is not between %d and %d", v, low, high)
		}
	case string:
		if values := strings.Fields(tag.Get("enum")); len(values) > 0 && !slices.Contains(values, v) {
			return fmt.Errorf("%q is not one of %s", v, strings.Join(values, ", "))
		}
		if f, ok := formats[tag.Get("format")]; ok {
			return f(v)
		}
	}
	return nil
}

func bounds[T any](tag reflect.StructTag, parse func(string) (T, error)) (low, high T) {
	low, err := parse(tag.Get("min"))
	if err == nil {
		high, err = parse(tag.Get("max"))
	}
	if err != nil {
		panic(fmt.Errorf("range of a key: %w", err))
	}
	return low, high
}

// maxSocketPath is the kernel's limit on the length of a unix socket's path.
const maxSocketPath = 107

var containerdNamespace = regexp.MustCompile(`^[A-Za-z0-9]+([._-][A-Za-z0-9]+)*$`)

// formats maps each format tag to its validation.
var formats = map[string]func(string) error{
	"name": func(s string) error {
		if errs := validation.IsDNS1123Subdomain(s); len(errs) > 0 {
			return fmt.Errorf("%q: %s", s, strings.Join(errs, "; "))
		}
		return nil
	},
	"consul":   checkConsulAddress,
	"sans":     checkSANs,
	"sysctls":  checkSysctls,
	"ranges":   checkRanges,
	"proxies":  checkProxies,
	"runtimes": parsesWith(Handlers),
	"http": func(s string) error {
		if u, err := url.Parse(s); err != nil || !isHTTP(u) || u.Host == "" {
			return fmt.Errorf("%q is not a valid URL: use http://HOST:PORT or https://HOST:PORT", s)
		}
		return nil
	},
	"advertise": checkAdvertise,
	"path": func(s string) error {
		if s == "" || strings.ContainsRune(s, 0) {
			return fmt.Errorf("%q is not a valid path", s)
		}
		return nil
	},
	"absolute": func(s string) error {
		if !strings.HasPrefix(s, "/") || strings.Trim(s, "/.") == "" || strings.ContainsRune(s, 0) {
			return fmt.Errorf("%q must be the absolute path of a directory, such as /var/lib/kubelet", s)
		}
		return nil
	},
	"host-log-dir": func(s string) error {
		validPath := strings.HasPrefix(s, "/") && strings.Trim(s, "/.") != "" && !strings.ContainsRune(s, 0)
		if s != "none" && !validPath {
			return fmt.Errorf("%q must be the absolute path of a directory, such as /var/log, or none", s)
		}
		return nil
	},
	"socket": func(s string) error {
		switch {
		case s == "" || strings.ContainsRune(s, 0):
			return fmt.Errorf("%q is not a valid path", s)
		case len(s) > maxSocketPath:
			return fmt.Errorf("%s: a socket path must not be longer than %d characters", s, maxSocketPath)
		}
		return nil
	},
	"containerd-namespace": func(s string) error {
		switch {
		case slices.Contains([]string{"default", "k8s.io", "moby"}, s):
			return fmt.Errorf("%s is used by other programs: the agent deletes what it finds in its namespace, so choose a dedicated one", s)
		case len(s) > 76 || !containerdNamespace.MatchString(s):
			return fmt.Errorf("%q must be at most 76 letters and digits, optionally separated by single dots, dashes or underscores", s)
		}
		return nil
	},
	"cgroup": func(s string) error {
		path := strings.Trim(filepath.Clean("/"+s), "/") // normalized as the agent uses it
		top, _, _ := strings.Cut(path, "/")
		if top == "" || slices.Contains([]string{"init.scope", "kubepods", "docker"}, top) || strings.HasSuffix(path, ".slice") {
			return fmt.Errorf("%s is used by other programs: the agent kills the processes that it finds in its cgroup, so choose a dedicated one", s)
		}
		return nil
	},
	"address-pool":  parsesWith(floating.ParsePool),
	"endpoints":     checkEndpoints,
	"clients":       parsesWith(parseExternalClients),
	"node-labels":   parsesWith(NodeLabels),
	"node-taints":   parsesWith(NodeTaints),
	"external-ips":  parsesWith(ExternalIPs),
	"provider-id":   checkProviderID,
	"port-range":    parsesWith(api.ParsePortRange),
	"dns-records":   parsesWith(custom.ParseRecords),
	"dns-upstreams": parsesWith(custom.ParseUpstreams),
	"pod-cidr":      checkPodRanges,
	"service-cidr":  checkServiceRanges,
}

func isHTTP(u *url.URL) bool { return u.Scheme == "http" || u.Scheme == "https" }

// parsesWith turns a parser into a validation.
func parsesWith[T any](parse func(string) (T, error)) func(string) error {
	return func(s string) error {
		_, err := parse(s)
		return err
	}
}

// AddFlags adds the flags that set c, except for the named ones. Their defaults are c's values.
func AddFlags(flags *pflag.FlagSet, c *Config, except ...string) {
	for _, k := range keys(c) {
		if k.flag() != "" && !slices.Contains(except, k.flag()) {
			f := flags.VarPF(&flagValue{key: k}, k.flag(), "", k.field.Tag.Get("doc"))
			if isBool(k.field.Type) {
				f.NoOptDefVal = "true"
			}
		}
	}
}

// flagValue adapts a key to a flag, with the same validation as in a file.
type flagValue struct {
	key
	items []string // of a list, from all occurrences of the flag
}

// String implements [pflag.Value].
func (f *flagValue) String() string {
	if !f.value.IsValid() { // pflag calls String on a zero flagValue
		return ""
	}
	return fmt.Sprint(f.value.Interface())
}

// Set implements [pflag.Value]. An empty value unsets a key that has no default, unless it is one of fixedFlags, on
// which existing pods depend.
func (f *flagValue) Set(text string) error {
	optionalString := f.value.Kind() == reflect.String && f.field.Tag.Get("default") == ""
	if text == "" && optionalString && !slices.Contains(fixedFlags, f.flag()) {
		f.items = nil
		f.value.SetZero()
		return nil
	}
	if f.field.Tag.Get("list") != "" {
		for _, item := range List(text) {
			if !slices.Contains(f.items, item) {
				f.items = append(f.items, item)
			}
		}
		text = strings.Join(f.items, ",")
	}
	return f.set(text)
}

// Type implements [pflag.Value].
func (f *flagValue) Type() string {
	switch {
	case f.field.Type == durationType:
		return "duration"
	case f.field.Type.Kind() == reflect.Int:
		return "int"
	case isBool(f.field.Type):
		return "bool"
	}
	return "string"
}

// Changed returns the keys that differ, split by whether a change needs a reload or a restart.
func Changed(old, new *Config) (reload, restart []string) {
	before := keys(old)
	for i, k := range keys(new) {
		if k.value.Equal(before[i].value) {
			continue
		}
		if k.field.Tag.Get("reload") != "" {
			reload = append(reload, k.path)
		} else {
			restart = append(restart, k.path)
		}
	}
	return reload, restart
}

// Load reads file into c, like [Parse].
func Load(c *Config, file string) error {
	b, err := read(file)
	if err != nil {
		return err
	}
	return Parse(c, file, b)
}

// Check validates a file on its own, without flags.
func Check(file string) error {
	b, err := read(file)
	if err != nil {
		return err
	}
	c, p := Default(), parse(file, b)
	if err := p.applyTo(c); err != nil {
		return err
	}
	if err := c.Complete(); err != nil {
		return p.crossKeyProblem(err)
	}
	return nil
}

func read(file string) ([]byte, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("configuration: %w", err)
	}
	return b, nil
}

// Complete validates the constraints between keys, resolves symbolic links in the directories,
// and fills in derived defaults such as the socket.
func (c *Config) Complete() error {
	c.PodCIDR = cmp.Or(c.PodCIDR, Default().PodCIDR)
	c.ServiceCIDR = cmp.Or(c.ServiceCIDR, Default().ServiceCIDR)
	for _, k := range keys(c) {
		if !k.value.IsZero() { // an unset key gets its default later
			if err := k.check(); err != nil {
				return fmt.Errorf("--%s: %w", k.flag(), err)
			}
		}
	}
	if c.ImageGC.LowPercent >= c.ImageGC.HighPercent {
		return fmt.Errorf("imageGC: lowPercent %d is not below highPercent %d", c.ImageGC.LowPercent, c.ImageGC.HighPercent)
	}
	// Followers notice a failed leader after up to three timeouts, and a split vote takes two more.
	if f := c.Failure; f.Lease.Duration < 6*f.Election.Duration {
		return fmt.Errorf("failure.election: with %s, an election can outlast the lease of at-most-once pods: lower it, or raise failure.lease to %s", f.Election.Duration, 6*f.Election.Duration)
	}
	if d := c.Snapshots.Interval.Duration; d > 0 && d < time.Second {
		return fmt.Errorf("snapshots.interval: %s is too short: set at least 1s, or 0s to turn snapshots off", d)
	}
	if err := c.completeNetwork(); err != nil {
		return err
	}
	if err := c.completeConsul(); err != nil {
		return err
	}
	if err := c.completeNode(); err != nil {
		return err
	}
	if err := c.completeDNS(); err != nil {
		return err
	}
	if err := c.completeAddressPool(); err != nil {
		return err
	}
	dirs, err := c.Dirs().Resolve()
	if err != nil {
		return err
	}
	c.DataDir, c.RunDir = dirs.Data, dirs.Run
	c.Audit.LogPath = cmp.Or(c.Audit.LogPath, dirs.Audit())
	if c.Socket == "" {
		c.Socket = dirs.Socket()
		if err := formats["socket"](c.Socket); err != nil {
			return fmt.Errorf("--run-dir: its socket %w", err)
		}
	}
	return nil
}
