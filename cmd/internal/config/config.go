// Package config is an agent's configuration: a file of YAML whose keys are the
// fields of one Go type, and the flags that go before it. What it can say, its
// limits and its JSON schema are all read from that type.
package config

import (
	"cmp"
	"fmt"
	"net/netip"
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

	"github.com/troupe-sh/troupe/cmd/internal/place"
)

// Config is what a file may say. The tags of a field:
//
//	json     its key
//	flag     its flag of "troupe up"; none: it stands in files alone
//	doc      what it is for
//	default  its value if nothing is said
//	env      the variables that say it if nothing else does, the first before the others
//	format   what else it has to be: see formats
//	enum     the values that there are
//	min max  its range
//	reload   a running agent takes it over on SIGHUP; the others need a restart
type Config struct {
	Name                string   `json:"name,omitempty" flag:"name" format:"name" doc:"This machine's name in the cluster (default its host name)"`
	DataDir             string   `json:"dataDir,omitempty" flag:"data-dir" format:"path" default:"/var/lib/troupe" doc:"Where the agent keeps what survives a reboot"`
	RunDir              string   `json:"runDir,omitempty" flag:"run-dir" format:"path" default:"/run/troupe" doc:"Where the agent keeps what does not"`
	Socket              string   `json:"socket,omitempty" flag:"socket" format:"socket" doc:"Where the agent listens (default RUN-DIR/troupe.sock)"`
	Containerd          string   `json:"containerd,omitempty" flag:"containerd" format:"path" doc:"The socket of the containerd to use (default the machine's own if it answers, else one that the agent runs itself)"`
	ContainerdNamespace string   `json:"containerdNamespace,omitempty" flag:"containerd-namespace" format:"containerd-namespace" doc:"The containerd namespace, for this agent alone (default troupe, with another data directory named after it)"`
	CgroupParent        string   `json:"cgroupParent,omitempty" flag:"cgroup-parent" format:"cgroup" doc:"The cgroup that the pods' cgroups stand in, for this agent alone (default like the containerd namespace)"`
	PodCIDR             string   `json:"podCIDR,omitempty" flag:"pod-cidr" format:"pod-cidr" default:"10.244.0.0/16" doc:"The addresses of all pods of the cluster; each machine gets a part of it"`
	NodeCIDRMaskSize    int      `json:"nodeCIDRMaskSize,omitempty" flag:"node-cidr-mask-size" min:"16" max:"24" default:"24" doc:"The size of that part for machines that are new: 24 has room for 253 pods, 23 for 509. The same on every server"`
	MaxPods             int      `json:"maxPods,omitempty" flag:"max-pods" min:"1" max:"5000" default:"110" doc:"How many pods this machine takes, if its part has addresses for them"`
	ServiceCIDR         string   `json:"serviceCIDR,omitempty" flag:"service-cidr" format:"service-cidr" default:"10.96.0.0/16" doc:"The addresses of all services of the cluster, outside the pods'; the tenth is the DNS server's"`
	ClusterDomain       string   `json:"clusterDomain,omitempty" flag:"cluster-domain" format:"name" default:"cluster.local" doc:"The domain that the names of services end in: SERVICE.NAMESPACE.svc.DOMAIN"`
	Cluster             string   `json:"cluster,omitempty" flag:"cluster" format:"name" doc:"The cluster's name: machines that name the same one, and the same Consul, find each other"`
	Consul              string   `json:"consul,omitempty" flag:"consul" env:"CONSUL_HTTP_ADDR" format:"consul" doc:"Where Consul answers, HOST:PORT, https://HOST:PORT or unix:///PATH: machines of a cluster find each other there (default $CONSUL_HTTP_ADDR)"`
	ConsulToken         string   `json:"consulToken,omitempty" flag:"consul-token" env:"CONSUL_HTTP_TOKEN_FILE" format:"path" doc:"A file with the token to show to Consul (default $CONSUL_HTTP_TOKEN_FILE, else the token in $CONSUL_HTTP_TOKEN)"`
	ConsulCA            string   `json:"consulCA,omitempty" flag:"consul-ca" env:"CONSUL_CACERT CONSUL_CAPATH" format:"path" doc:"The CA that Consul's certificate is of, a file or a directory of such files (default $CONSUL_CACERT or $CONSUL_CAPATH, else the machine's own)"`
	ConsulCert          string   `json:"consulCert,omitempty" flag:"consul-cert" env:"CONSUL_CLIENT_CERT" format:"path" doc:"A file with the certificate to show to Consul (default $CONSUL_CLIENT_CERT)"`
	ConsulKey           string   `json:"consulKey,omitempty" flag:"consul-key" env:"CONSUL_CLIENT_KEY" format:"path" doc:"A file with that certificate's key (default $CONSUL_CLIENT_KEY)"`
	ConsulServerName    string   `json:"consulServerName,omitempty" flag:"consul-server-name" env:"CONSUL_TLS_SERVER_NAME" format:"name" doc:"The name in Consul's certificate, if it is not the one in its address (default $CONSUL_TLS_SERVER_NAME)"`
	Advertise           string   `json:"advertise,omitempty" flag:"advertise" format:"ip" doc:"The address at which other machines reach this one (default that of its default route)"`
	Port                int      `json:"port,omitempty" flag:"port" min:"1" max:"65534" default:"7420" doc:"Where other machines, and clients, reach the agent by TLS; actors have the port after it"`
	Authentication      string   `json:"authenticationConfig,omitempty" flag:"authentication-config" format:"path" reload:"true" doc:"A Kubernetes AuthenticationConfiguration file with the OpenID Connect providers that users log in with. Read again at each reload"`
	PublicMetrics       bool     `json:"publicMetrics,omitempty" flag:"public-metrics" default:"false" reload:"true" doc:"Let everybody who reaches the agent read its metrics, also without a certificate"`
	LogLevel            string   `json:"logLevel,omitempty" flag:"log-level" enum:"debug info warn error" default:"info" reload:"true" doc:"debug, info, warn or error"`
	OTLPEndpoint        string   `json:"otlpEndpoint,omitempty" flag:"otlp-endpoint" format:"http" doc:"Where traces are sent by OpenTelemetry's protocol over gRPC, such as http://collector:4317 (default nowhere; \"troupe trace\" needs none)"`
	RestartBackoff      Duration `json:"restartBackoff,omitempty" flag:"restart-backoff" min:"1ms" max:"5m" default:"10s" doc:"How long a container that ended again waits before its second restart; doubles up to 5m"`
	PodPidsLimit        int      `json:"podPidsLimit,omitempty" flag:"pod-pids-limit" min:"16" max:"4194304" default:"4096" doc:"How many processes and threads a pod may have at once"`
	ExclusiveCores      bool     `json:"exclusiveCores,omitempty" flag:"exclusive-cores" default:"false" doc:"Give each Guaranteed pod whose CPU is whole cores these for itself; all other pods share the rest"`
	SeccompDefault      bool     `json:"seccompDefault,omitempty" flag:"seccomp-default" default:"true" doc:"Apply the RuntimeDefault seccomp profile to containers that specify none; false runs them unconfined, as Kubernetes does"`
	UnsafeSysctls       string   `json:"allowedUnsafeSysctls,omitempty" flag:"allowed-unsafe-sysctls" format:"sysctls" default:"*" doc:"Comma-separated sysctls, or prefixes ending in *, that pods may set besides the safe ones; * allows all namespaced sysctls, and an empty value only the safe ones, as Kubernetes does"`
	DenyExternalIPs     bool     `json:"denyServiceExternalIPs,omitempty" flag:"deny-service-external-ips" default:"false" doc:"Reject new externalIPs in Services, with Kubernetes' DenyServiceExternalIPs admission plugin. Set it on every server"`
	Runtimes            string   `json:"runtimes,omitempty" flag:"runtimes" format:"runtimes" doc:"The handlers that a RuntimeClass may name beside runc, each a shim of containerd or a program like runc: kata=io.containerd.kata.v2,crun=/usr/bin/crun"`
	KubeletDir          string   `json:"kubeletDir,omitempty" flag:"kubelet-dir" format:"absolute" default:"/var/lib/kubelet" doc:"Where CSI drivers register, and where their volumes and those of NFS and iSCSI are mounted. The drivers' manifests have to name the same"`
	CDIDirs             string   `json:"cdiDirs,omitempty" flag:"cdi-dirs" format:"path" default:"/etc/cdi:/var/run/cdi" doc:"The folders whose files describe devices by the Container Device Interface, with colons between them"`
	CertsDir            string   `json:"certsDir,omitempty" flag:"certs-dir" format:"path" default:"/etc/troupe/certs.d" doc:"How to reach image registries: HOST/hosts.toml with certificates, mirrors and plain HTTP, as containerd reads it"`
	RegistryAuth        string   `json:"registryAuth,omitempty" flag:"registry-auth" format:"path" reload:"true" doc:"A file in the format of docker's config.json: what every pod's images may be pulled with, after its imagePullSecrets. Read again at each reload"`
	HistoryAge          Duration `json:"historyAge,omitempty" flag:"history-age" min:"1h" max:"87600h" default:"168h" reload:"true" doc:"How far back a server knows what changed, and who asked for it"`
	HistorySize         int      `json:"historySize,omitempty" flag:"history-size" min:"1" max:"1048576" default:"1024" reload:"true" doc:"How many megabytes of the disk that may take; the oldest goes first"`
	ImageGC             ImageGC  `json:"imageGC,omitempty" doc:"When images that no container uses are removed"`
	Failure             Failure  `json:"failure,omitempty" doc:"How long a cluster waits for machines that say nothing: the same on every server"`
	Limits              Limits   `json:"limits,omitempty" doc:"What clients may ask at once"`
	Audit               Audit    `json:"audit,omitempty" doc:"The log of who asked for what"`

	Snapshots Snapshots `json:"snapshots,omitempty" doc:"Scheduled snapshots of the cluster state; set the same on every server"`
}

// Snapshots configures the scheduled state snapshots; see docs/backup.md.
type Snapshots struct {
	Interval   Duration `json:"interval,omitempty" flag:"snapshot-interval" min:"0s" max:"8760h" default:"12h" doc:"Time between state snapshots, in DATA-DIR/snapshots on each server and in a backup repository; 0s turns them off"`
	Keep       int      `json:"keep,omitempty" flag:"snapshot-keep" min:"1" max:"10000" default:"7" doc:"Number of scheduled state snapshots to keep on each server and in the repository"`
	Repository string   `json:"repository,omitempty" flag:"snapshot-repository" format:"name" doc:"Backup repository for state snapshots, or none (default the repository named default, else the oldest)"`
}

// ImageGC are Kubernetes' thresholds.
type ImageGC struct {
	HighPercent int      `json:"highPercent,omitempty" min:"1" max:"100" default:"85" reload:"true" doc:"Images are removed when the disk that holds them is this full; 100: never"`
	LowPercent  int      `json:"lowPercent,omitempty" min:"0" max:"99" default:"80" reload:"true" doc:"How full it may be then"`
	MinAge      Duration `json:"minAge,omitempty" min:"0s" max:"24h" default:"2m" reload:"true" doc:"How long an image stays after it has come or was used last"`
}

// Failure is a cluster's patience; docs/failures.md says what each part does.
type Failure struct {
	Silence     Duration `json:"silence,omitempty" min:"2s" max:"10m" default:"4s" doc:"How long nothing may be heard of a machine until it counts as not ready"`
	Unreachable Duration `json:"unreachable,omitempty" min:"1ms" max:"24h" default:"250ms" doc:"How long pods stay bound to a silent machine after that, unless they tolerate node.kubernetes.io/unreachable themselves"`
	NotReady    Duration `json:"notReady,omitempty" min:"1ms" max:"24h" default:"30s" doc:"How long pods of controllers stay on a machine that says itself that it is not ready, unless they tolerate node.kubernetes.io/not-ready themselves"`
	Hold        Duration `json:"hold,omitempty" min:"1ms" max:"24h" default:"5m" doc:"How long nothing is replaced when many machines fall silent at once"`
	Lease       Duration `json:"lease,omitempty" min:"5s" max:"1h" default:"15s" doc:"How long a machine that is not heard may run at-most-once pods; their replacements wait for as long, and a little more"`
}

// Limits bound the concurrent requests of clients; docs/limits.md has the rules.
type Limits struct {
	Reads   int `json:"reads,omitempty" min:"1" max:"100000" default:"400" reload:"true" doc:"Concurrent read requests, of which one user gets at most half; further ones get 429. The group system:masters is exempt"`
	Writes  int `json:"writes,omitempty" min:"1" max:"100000" default:"200" reload:"true" doc:"Concurrent write requests, shared in the same way"`
	Watches int `json:"watches,omitempty" min:"1" max:"1000000" default:"1000" reload:"true" doc:"Open watches and streams of one user; the service accounts of a namespace together get twice as many"`
}

// Audit has kube-apiserver's flags.
type Audit struct {
	PolicyFile string `json:"policyFile,omitempty" flag:"audit-policy-file" format:"path" reload:"true" doc:"A Policy of audit.k8s.io/v1: which requests go into the audit log, and how much of them (default none). Read again at each reload"`
	LogPath    string `json:"logPath,omitempty" flag:"audit-log-path" format:"path" reload:"true" doc:"The audit log (default DATA-DIR/audit/audit.log)"`
	MaxSize    int    `json:"maxSize,omitempty" flag:"audit-log-maxsize" min:"1" max:"100000" default:"100" reload:"true" doc:"How large the audit log grows until it is put aside and begun anew, in megabytes"`
	MaxBackups int    `json:"maxBackups,omitempty" flag:"audit-log-maxbackup" min:"0" max:"100000" default:"10" reload:"true" doc:"How many audit logs that were put aside are kept; 0: all"`
	MaxAge     int    `json:"maxAge,omitempty" flag:"audit-log-maxage" min:"0" max:"36500" default:"366" reload:"true" doc:"How many days they are kept; 0: any number"`
}

// Duration is one as people write it: 10s.
type Duration struct{ time.Duration }

// MarshalText implements [encoding.TextMarshaler].
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// Dirs are its directories.
func (c *Config) Dirs() place.Dirs { return place.Dirs{Data: c.DataDir, Run: c.RunDir} }

// key is one field that holds a value.
type key struct {
	path  string // as a file nests it: limits.reads
	field reflect.StructField
	value reflect.Value
}

func (k key) flag() string { return k.field.Tag.Get("flag") }

// keys are all of them, in order.
func keys(c *Config) (all []key) {
	var add func(path string, v reflect.Value)
	add = func(path string, v reflect.Value) {
		for i := range v.NumField() {
			f := v.Type().Field(i)
			k := key{path: path + name(f), field: f, value: v.Field(i)}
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

// name is a field's key.
func name(f reflect.StructField) string {
	n, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return n
}

var durations = reflect.TypeFor[Duration]()

func isObject(t reflect.Type) bool { return t.Kind() == reflect.Struct && t != durations }

// Default is the configuration of an agent that is told nothing.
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

// set gives the key a value from its text, if it is one that it may have.
func (k key) set(text string) error {
	switch {
	case k.field.Type == durations:
		d, err := time.ParseDuration(text)
		if err != nil {
			return fmt.Errorf("%q is no duration: write 500ms, 10s or 5m", text)
		}
		k.value.Set(reflect.ValueOf(Duration{d}))
	case k.field.Type.Kind() == reflect.Int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%q is no whole number", text)
		}
		k.value.SetInt(int64(n))
	case k.field.Type.Kind() == reflect.Bool:
		is, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%q is neither true nor false", text)
		}
		k.value.SetBool(is)
	default:
		k.value.SetString(text)
	}
	return k.check()
}

// check says what is wrong with the value of the key.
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
			return fmt.Errorf("%q is none of %s", v, strings.Join(values, ", "))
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

// longestSocket is what the kernel takes as a unix socket's path.
const longestSocket = 107

var containerdNamespace = regexp.MustCompile(`^[A-Za-z0-9]+([._-][A-Za-z0-9]+)*$`)

// formats are what texts have to be, besides not empty.
var formats = map[string]func(string) error{
	"name": func(s string) error {
		if errs := validation.IsDNS1123Subdomain(s); len(errs) > 0 {
			return fmt.Errorf("%q: %s", s, strings.Join(errs, "; "))
		}
		return nil
	},
	"consul":  consulAddress,
	"sysctls": checkSysctls,
	"runtimes": func(s string) error {
		_, err := Handlers(s)
		return err
	},
	"http": func(s string) error {
		if u, err := url.Parse(s); err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
			return fmt.Errorf("%q is no address: write http://HOST:PORT or https://HOST:PORT", s)
		}
		return nil
	},
	"ip": func(s string) error {
		a, err := netip.ParseAddr(s)
		switch {
		case err != nil:
			return fmt.Errorf("%q is no address: write 10.0.0.1", s)
		case !a.Is4():
			return fmt.Errorf("%s: only IPv4 is supported", s)
		case a.IsUnspecified() || a.IsLoopback() || a.IsMulticast():
			return fmt.Errorf("%s: no other machine can reach this one there", s)
		}
		return nil
	},
	"path": func(s string) error {
		if s == "" || strings.ContainsRune(s, 0) {
			return fmt.Errorf("%q is no path", s)
		}
		return nil
	},
	"absolute": func(s string) error {
		if !strings.HasPrefix(s, "/") || strings.Trim(s, "/.") == "" || strings.ContainsRune(s, 0) {
			return fmt.Errorf("%q: name a folder by its whole path, as /var/lib/kubelet", s)
		}
		return nil
	},
	"socket": func(s string) error {
		switch {
		case s == "" || strings.ContainsRune(s, 0):
			return fmt.Errorf("%q is no path", s)
		case len(s) > longestSocket:
			return fmt.Errorf("%s: longer than %d characters, which the kernel does not take", s, longestSocket)
		}
		return nil
	},
	"containerd-namespace": func(s string) error {
		switch {
		case slices.Contains([]string{"default", "k8s.io", "moby"}, s):
			return fmt.Errorf("%s is of other programs: the agent removes what it finds there, so give it one of its own", s)
		case len(s) > 76 || !containerdNamespace.MatchString(s):
			return fmt.Errorf("%q: up to 76 letters and digits, with single dots, dashes and underscores between them", s)
		}
		return nil
	},
	"cgroup": func(s string) error {
		path := strings.Trim(filepath.Clean("/"+s), "/") // as it is used
		top, _, _ := strings.Cut(path, "/")
		if top == "" || slices.Contains([]string{"init.scope", "kubepods", "docker"}, top) || strings.HasSuffix(path, ".slice") {
			return fmt.Errorf("%s is of other programs: the agent ends what it finds there, so give it one of its own", s)
		}
		return nil
	},
	"pod-cidr": func(s string) error {
		p, err := netip.ParsePrefix(s)
		switch {
		case err != nil:
			return fmt.Errorf("%q is no range of addresses: write 10.244.0.0/16", s)
		case !p.Addr().Is4():
			return fmt.Errorf("%s: only IPv4 is supported", s)
		case p.Bits() > 24:
			return fmt.Errorf("%s: a machine gets a /24 of it, so it must be a /24 or larger", s)
		}
		return nil
	},
	"service-cidr": func(s string) error {
		p, err := netip.ParsePrefix(s)
		switch {
		case err != nil:
			return fmt.Errorf("%q is no range of addresses: write 10.96.0.0/16", s)
		case !p.Addr().Is4():
			return fmt.Errorf("%s: only IPv4 is supported", s)
		case p.Bits() < 12 || p.Bits() > 28:
			return fmt.Errorf("%s: must be between a /12 and a /28", s)
		}
		return nil
	},
}

// AddFlags adds the flags that set c, with its values as their defaults, but
// those of some names.
func AddFlags(flags *pflag.FlagSet, c *Config, but ...string) {
	for _, k := range keys(c) {
		if k.flag() != "" && !slices.Contains(but, k.flag()) {
			f := flags.VarPF(flagValue{k}, k.flag(), "", k.field.Tag.Get("doc"))
			if k.field.Type.Kind() == reflect.Bool {
				f.NoOptDefVal = "true"
			}
		}
	}
}

// flagValue is a key as a flag: it refuses what a file would be refused for.
type flagValue struct{ key }

// String implements [pflag.Value].
func (f flagValue) String() string {
	if !f.value.IsValid() { // the zero one that pflag compares with
		return ""
	}
	return fmt.Sprint(f.value.Interface())
}

// Set implements [pflag.Value].
func (f flagValue) Set(text string) error { return f.set(text) }

// Type implements [pflag.Value].
func (f flagValue) Type() string {
	switch {
	case f.field.Type == durations:
		return "duration"
	case f.field.Type.Kind() == reflect.Bool:
		return "bool"
	}
	return "string"
}

// Changed lists the keys that two configurations differ in, and whether a
// running agent takes them over.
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

// Load reads a file over what c says. The error is Problems if it can be read.
func Load(c *Config, file string) error {
	b, err := read(file)
	if err != nil {
		return err
	}
	return Parse(c, file, b)
}

// Check says what is wrong with a file alone, without flags.
func Check(file string) error {
	b, err := read(file)
	if err != nil {
		return err
	}
	c, p := Default(), parse(file, b)
	if err := p.result(c); err != nil {
		return err
	}
	if err := c.Complete(); err != nil {
		return p.together(err)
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

// Complete checks what is said together, and fills in what follows from it:
// directories without links, and the socket.
func (c *Config) Complete() error {
	for _, k := range keys(c) {
		if !k.value.IsZero() { // what is not said has a default of its own
			if err := k.check(); err != nil {
				return fmt.Errorf("--%s: %w", k.flag(), err)
			}
		}
	}
	if c.ImageGC.LowPercent >= c.ImageGC.HighPercent {
		return fmt.Errorf("imageGC: lowPercent %d is not below highPercent %d", c.ImageGC.LowPercent, c.ImageGC.HighPercent)
	}
	if d := c.Snapshots.Interval.Duration; d > 0 && d < time.Second {
		return fmt.Errorf("snapshots.interval: %s is too short: set at least 1s, or 0s to turn snapshots off", d)
	}
	if pods, services := netip.MustParsePrefix(c.PodCIDR), netip.MustParsePrefix(c.ServiceCIDR); pods.Overlaps(services) {
		return fmt.Errorf("serviceCIDR: %s and the pods' %s have addresses in common: choose another with --service-cidr or --pod-cidr", services, pods)
	}
	if pods := netip.MustParsePrefix(c.PodCIDR); c.NodeCIDRMaskSize != 0 && c.NodeCIDRMaskSize < pods.Bits() {
		return fmt.Errorf("nodeCIDRMaskSize: a machine's /%d does not fit into the pods' %s: raise --node-cidr-mask-size, or choose a larger --pod-cidr", c.NodeCIDRMaskSize, pods)
	}
	if err := c.completeConsul(); err != nil {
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
