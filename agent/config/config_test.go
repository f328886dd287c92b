package config

import (
	"encoding/json"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
)

var update = flag.Bool("update", false, "regenerate docs/config.schema.json and docs/reference/configuration.md")

// fileWithEveryKey sets each key to a value other than its default.
const fileWithEveryKey = `# every key
name: n1
dataDir: /var/lib/other
runDir: /run/other
socket: /run/other/s
containerd: /run/c.sock
containerdNamespace: other
cgroupParent: other
podCIDR: 10.1.0.0/16
serviceCIDR: 10.2.0.0/20
clusterDomain: c.test
cluster: main
consul: https://10.0.0.9:8501
consulToken: /etc/consul.token
consulCA: /etc/consul/ca.pem
consulCert: /etc/consul/cert.pem
consulKey: /etc/consul/key.pem
consulServerName: server.dc1.consul
advertise: 10.0.0.1
tlsSAN: api.example.org
port: 7500
kubeletPort: 10260
loopbackAPIPort: 7445
addressPool: 10.0.0.200-10.0.0.209
serviceNodePortRange: 8000-8999
localhostNodePorts: false
loadBalancer: false
escalation: false
podNetwork: cni
serviceRules: false
networkPolicies: false
cni: {confDir: /srv/net.d, binDir: "/srv/cni:/usr/lib/cni", netnsDir: /run/pods, chain: /etc/chain.conflist, timeout: 30s, standardDNSPort: true}
dns: {records: nas.lan=10.0.0.5, upstreams: corp.example=10.0.0.53}
authenticationConfig: /etc/oidc.yaml
publicMetrics: true
logLevel: debug
otlpEndpoint: http://collector:4317
restartBackoff: 1s
restartBackoffFloor: 3s
certsDir: /etc/certs
resolvConf: /etc/pods.conf
registryAuth: /etc/auth.json
podPidsLimit: 100
exclusiveCores: true
seccompDefault: false
allowedUnsafeSysctls: net.core.*
denyServiceExternalIPs: true
nodeCIDRMaskSize: 23
maxPods: 500
runtimes: crun=/usr/bin/crun
kubeletDir: /opt/kubelet
cdiDirs: /opt/cdi
deviceOwnershipFromSecurityContext: true
historyAge: 24h
historySize: 100
hostLogDir: /srv/log
releaseKey: /etc/release.pub
deletedLogs: {maxAge: 0s, maxSize: 64}
snapshots: {interval: 0s, keep: 3, repository: offsite}
shutdown: {gracePeriod: 3m, gracePeriodCriticalPods: 20s}
imageGC: {highPercent: 70, lowPercent: 60, minAge: 5m}
failure: {silence: 5s, unreachable: 2s, notReady: 20s, hold: 4m, lease: 25s, election: 2s}
ingress: {enabled: false, proxyProtocolFrom: 10.0.0.0/24, trustedProxies: "10.0.1.5,edge/tunnel", accessLog: true, maxConnections: 500, maxClientConnections: 50}
node: {labels: disk=ssd, taints: "gpu:NoSchedule", externalIPs: 203.0.113.1, providerID: "cloud://1", cloudProvider: external}
imageCredentialProvider: {config: /etc/providers.yaml, binDir: /opt/providers}
wireguard: {enabled: true, port: 51821, endpoints: vpn.example.org, mtu: 1400, externalClients: "192.168.1.0/24,fd00::7"}
limits: {reads: 4, writes: 2, watches: 9}
audit: {policyFile: /etc/policy.yaml, logPath: /var/log/audit.log, maxSize: 1, maxBackups: 2, maxAge: 3}
`

// Only a leader renews a node's lease for its at-most-once pods, so the lease must outlast a Raft election. It needs
// six election timeouts. The defaults are a lease of 15 s and an election timeout of 500 ms.
func TestAnElectionMustFitIntoTheLease(t *testing.T) {
	for settings, valid := range map[string]bool{"election: 2500ms": true, "election: 3s": false, "election: 3s, lease: 18s": true, "lease: 5s": true} {
		c := Default()
		if err := Parse(c, "f", []byte("failure: {"+settings+"}")); err != nil {
			t.Fatal(err)
		}
		if err := c.Complete(); (err == nil) != valid || !valid && !strings.Contains(err.Error(), "raise failure.lease to 18s") {
			t.Errorf("%s: got %v, want valid=%t", settings, err, valid)
		}
	}
}

func TestEveryKeyIsRead(t *testing.T) {
	c := Default()
	if err := Parse(c, "f", []byte(fileWithEveryKey)); err != nil {
		t.Fatal(err)
	}
	want := &Config{
		Name: "n1", DataDir: "/var/lib/other", RunDir: "/run/other", Socket: "/run/other/s", Containerd: "/run/c.sock",
		ContainerdNamespace: "other", CgroupParent: "other", PodCIDR: "10.1.0.0/16", ServiceCIDR: "10.2.0.0/20", ClusterDomain: "c.test", LogLevel: "debug",
		Cluster: "main", Consul: "https://10.0.0.9:8501", ConsulToken: "/etc/consul.token",
		ConsulCA: "/etc/consul/ca.pem", ConsulCert: "/etc/consul/cert.pem", ConsulKey: "/etc/consul/key.pem", ConsulServerName: "server.dc1.consul", Advertise: "10.0.0.1", TLSSANs: "api.example.org", Port: 7500, KubeletPort: 10260, LoopbackAPIPort: 7445, AddressPool: "10.0.0.200-10.0.0.209", PublicMetrics: true, Authentication: "/etc/oidc.yaml",
		OTLPEndpoint: "http://collector:4317", RestartBackoff: Duration{time.Second}, PodPidsLimit: 100, NodeCIDRMaskSize: 23, MaxPods: 500, CertsDir: "/etc/certs", ResolvConf: "/etc/pods.conf", RegistryAuth: "/etc/auth.json",
		ExclusiveCores: true, Runtimes: "crun=/usr/bin/crun", KubeletDir: "/opt/kubelet", CDIDirs: "/opt/cdi", DeviceOwnership: true,
		NodePortRange: "8000-8999", DNS: DNS{Records: "nas.lan=10.0.0.5", Upstreams: "corp.example=10.0.0.53"},
		UnsafeSysctls: "net.core.*", DenyExternalIPs: true, RestartBackoffFloor: Duration{3 * time.Second},
		DeletedLogs: DeletedLogs{MaxSize: 64},
		HistoryAge:  Duration{24 * time.Hour}, HistorySize: 100, Snapshots: Snapshots{Keep: 3, Repository: "offsite"},
		Shutdown: Shutdown{GracePeriod: Duration{3 * time.Minute}, CriticalPods: Duration{20 * time.Second}},
		ImageGC:  ImageGC{HighPercent: 70, LowPercent: 60, MinAge: Duration{5 * time.Minute}},
		Failure: Failure{
			Silence: Duration{5 * time.Second}, Unreachable: Duration{2 * time.Second}, NotReady: Duration{20 * time.Second},
			Hold: Duration{4 * time.Minute}, Lease: Duration{25 * time.Second}, Election: Duration{2 * time.Second},
		},
		Ingress: Ingress{ProxyProtocolFrom: "10.0.0.0/24", TrustedProxies: "10.0.1.5,edge/tunnel", AccessLog: true, MaxConnections: 500, MaxClientConnections: 50},
		Limits:  Limits{Reads: 4, Writes: 2, Watches: 9},
		Audit:   Audit{PolicyFile: "/etc/policy.yaml", LogPath: "/var/log/audit.log", MaxSize: 1, MaxBackups: 2, MaxAge: 3},

		PodNetwork: "cni",
		CNI:        CNI{ConfDir: "/srv/net.d", BinDir: "/srv/cni:/usr/lib/cni", NetnsDir: "/run/pods", Chain: "/etc/chain.conflist", StandardDNSPort: True, Timeout: Duration{30 * time.Second}},
		HostLogDir: "/srv/log",
		ReleaseKey: "/etc/release.pub",
		Node:       Node{Labels: "disk=ssd", Taints: "gpu:NoSchedule", ExternalIPs: "203.0.113.1", ProviderID: "cloud://1", CloudProvider: "external"},
		WireGuard:  WireGuard{Enabled: true, Port: 51821, Endpoints: "vpn.example.org", MTU: 1400, ExternalClients: "192.168.1.0/24,fd00::7"},

		ImageCredentialProvider: ImageCredentialProvider{Config: "/etc/providers.yaml", BinDir: "/opt/providers"},
	}
	if d := cmp.Diff(want, c); d != "" {
		t.Error(d)
	}
	before := keys(Default())
	for i, k := range keys(c) {
		if k.value.Equal(before[i].value) {
			t.Errorf("%s is not in the test's file", k.path)
		}
	}
}

func TestUnsetKeysHaveDefaults(t *testing.T) {
	for _, text := range []string{"", "# nothing\n", "---\n", "{}", "name:\nlimits:\n", "limits: {}\n"} {
		c := Default()
		if err := Parse(c, "f", []byte(text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
		if d := cmp.Diff(Default(), c); d != "" {
			t.Errorf("%q: %s", text, d)
		}
	}
	c := Default()
	// 200 writes and 1000 watches are the defaults.
	if err := Parse(c, "f", []byte("limits: {reads: 7}")); err != nil || c.Limits != (Limits{Reads: 7, Writes: 200, Watches: 1000}) {
		t.Errorf("limits = %+v, error = %v; want 7 reads and the other defaults", c.Limits, err)
	}
	if err := Parse(c, "f", []byte("x: &a {reads: 7}\nlimits: *a")); err == nil {
		t.Error("an unknown key with an anchor: no error")
	}
}

// An invalid file, named "f" here, gives an error with the line and the key, and leaves the configuration unchanged.
// The numeric ranges are the min and max tags of Config's fields. port ends at 65534, because the agent also uses the
// next port.
func TestProblems(t *testing.T) {
	for text, want := range map[string]string{
		"nam: n1":                                `f:1: unknown key "nam": did you mean name?`,
		"\nDataDir: /x":                          `f:2: unknown key "DataDir": did you mean dataDir?`,
		"restart-backoff: 1s":                    `f:1: unknown key "restart-backoff": did you mean restartBackoff?`,
		"limits:\n  read: 1":                     `f:2: unknown key "limits.read": did you mean limits.reads?`,
		"limits:\n  bananas: 1":                  `f:2: unknown key "limits.bananas": valid keys are limits.reads, limits.writes, limits.watches`,
		"name: a\nname: b":                       `f:2: name: duplicate key, first set in line 1`,
		"name: [a]":                              `f:1: name: must be a string, not a list`,
		"name: 12":                               `f:1: name: must be a string: write "12", in quotes`,
		"name: A":                                `f:1: name: "A": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')`,
		"logLevel: loud":                         `f:1: logLevel: "loud" is not one of debug, info, warn, error`,
		"otlpEndpoint: collector:4317":           `f:1: otlpEndpoint: "collector:4317" is not a valid URL: use http://HOST:PORT or https://HOST:PORT`,
		"restartBackoff: 10":                     `f:1: restartBackoff: must be a duration, such as 10s, not "10"`,
		"restartBackoff: soon":                   `f:1: restartBackoff: "soon" is not a duration: use a value such as 500ms, 10s or 5m`,
		"restartBackoff: 1h":                     `f:1: restartBackoff: 1h0m0s is not between 1ms and 5m`,
		"restartBackoff: {a: b}":                 `f:1: restartBackoff: must be a duration, such as 10s, not a mapping`,
		"limits: 5":                              `f:1: limits: must be a mapping, not "5"`,
		"limits: {reads: many}":                  `f:1: limits.reads: must be an integer, not "many"`,
		"limits: {reads: 1.5}":                   `f:1: limits.reads: must be an integer, not "1.5"`,
		"limits: {reads: 0}":                     `f:1: limits.reads: 0 is not between 1 and 100000`,
		"limits: {writes: 99999999999999999999}": `f:1: limits.writes: must be an integer, not "99999999999999999999"`,
		"podCIDR: here":                          `f:1: podCIDR: "here" is not a CIDR range such as 10.244.0.0/16`,
		"podCIDR: 'fd00::/48'":                   `f:1: podCIDR: fd00::/48: a cluster without IPv4 is not supported`,
		"podCIDR: 10.0.0.0/28":                   `f:1: podCIDR: 10.0.0.0/28: must be a /24 or larger, because each node gets at least a /24`,
		"serviceCIDR: here":                      `f:1: serviceCIDR: "here" is not a CIDR range such as 10.96.0.0/16`,
		"serviceCIDR: 10.0.0.0/8":                `f:1: serviceCIDR: 10.0.0.0/8: must be between a /12 and a /28`,
		"serviceCIDR: 'fd00::/108'":              `f:1: serviceCIDR: fd00::/108: a cluster without IPv4 is not supported`,
		"containerdNamespace: k8s.io":            `f:1: containerdNamespace: k8s.io is used by other programs: the agent deletes what it finds in its namespace, so choose a dedicated one`,
		"containerdNamespace: 'a b'":             `f:1: containerdNamespace: "a b" must be at most 76 letters and digits, optionally separated by single dots, dashes or underscores`,
		"cgroupParent: system.slice":             `f:1: cgroupParent: system.slice is used by other programs: the agent kills the processes that it finds in its cgroup, so choose a dedicated one`,
		"cgroupParent: system.slice/":            `f:1: cgroupParent: system.slice/ is used by other programs: the agent kills the processes that it finds in its cgroup, so choose a dedicated one`,
		"cgroupParent: a/../user.slice/.":        `f:1: cgroupParent: a/../user.slice/. is used by other programs: the agent kills the processes that it finds in its cgroup, so choose a dedicated one`,
		"consul: here":                           `f:1: consul: "here" is not a valid address: use HOST:PORT, such as 10.0.0.1:8500`,
		"consul: 'a:70000'":                      `f:1: consul: "a:70000" is not a valid address: use HOST:PORT, such as 10.0.0.1:8500`,
		"advertise: 127.0.0.1":                   `f:1: advertise: 127.0.0.1: other nodes cannot reach this address`,
		"port: 65535":                            `f:1: port: 65535 is not between 1 and 65534`,
		"dataDir: ''":                            `f:1: dataDir: "" is not a valid path`,
		"socket: /" + strings.Repeat("x", 107):   `f:1: socket: /` + strings.Repeat("x", 107) + `: a socket path must not be longer than 107 characters`,
		"- a":                                    `f:1: must be a mapping, not a list`,
		"just words":                             `f:1: must be a mapping, not "just words"`,
		"? [a]\n: b":                             `f:1: a key must be a string, not a list`,
		"name: a\n---\nname: b":                  `f:2: found a second YAML document: the file must contain only one`,
		"name: a\n  b: c":                        `f:2: invalid YAML: mapping values are not allowed in this context`,
		"name: \"a":                              `f:1: invalid YAML: found unexpected end of stream`,
		"<<: {name: a}":                          `f:1: unknown key "<<": valid keys are name, dataDir, runDir, socket, containerd, containerdNamespace, cgroupParent, podCIDR, nodeCIDRMaskSize, maxPods, serviceCIDR, clusterDomain, cluster, consul, consulToken, consulCA, consulCert, consulKey, consulServerName, advertise, tlsSAN, port, kubeletPort, loopbackAPIPort, addressPool, authenticationConfig, publicMetrics, logLevel, otlpEndpoint, restartBackoff, restartBackoffFloor, podPidsLimit, exclusiveCores, seccompDefault, allowedUnsafeSysctls, denyServiceExternalIPs, runtimes, kubeletDir, cdiDirs, deviceOwnershipFromSecurityContext, certsDir, resolvConf, registryAuth, historyAge, historySize, imageGC, failure, limits, audit`,
		"limits: {writes: 0}\nname: _\nfoo: 1\n": "f:1: limits.writes: 0 is not between 1 and 100000\nf:2: name: \"_\": a lowercase",
	} {
		c := Default()
		err := Parse(c, "f", []byte(text))
		var problems Problems
		if !errors.As(err, &problems) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
		if d := cmp.Diff(Default(), c); d != "" {
			t.Errorf("%q changed the configuration: %s", text, d)
		}
	}
	// All problems are reported together, sorted by line.
	err := Parse(Default(), "f", []byte("nmae: a\nlogLevel: x\nlimits:\n  writes: -1\n  reads: {}\n"))
	want := `f:1: unknown key "nmae": did you mean name?
f:2: logLevel: "x" is not one of debug, info, warn, error
f:4: limits.writes: -1 is not between 1 and 100000
f:5: limits.reads: must be an integer, not a mapping`
	if err == nil || err.Error() != want {
		t.Errorf("got %v\nwant %s", err, want)
	}
	if err := Parse(Default(), "f", make([]byte, maxFileSize+1)); err == nil || !strings.Contains(err.Error(), "exceeds the limit") {
		t.Errorf("a file that is too long: %v", err)
	}
}

func TestCheckRejectsConflictingKeys(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	for text, want := range map[string]string{
		"name: n1\ndataDir: /run\n":                file + ":2: dataDir /run is a system directory",
		"runDir: /srv/a\n\ndataDir: /srv/a/b\n":    file + ":3: dataDir /srv/a/b is inside runDir /srv/a,",
		"runDir: /srv/" + strings.Repeat("x", 100): file + ":1: runDir: its socket /srv/x",
		"name: [a]":      file + ":1: name: must be a string",
		"consul: a:8500": file + ":1: consul requires cluster",
		"podCIDR: 10.0.0.0/22\nnodeCIDRMaskSize: 20":         file + ":2: nodeCIDRMaskSize: a node's /20 subnet does not fit",
		"cluster: main\nconsul: 10.0.0.9:8501\nconsulCA: /x": file + ":3: consulCA requires a TLS connection",
	} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Check(file)
		var problems Problems
		if !errors.As(err, &problems) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q:\n got %v\nwant %s", text, err, want)
		}
	}
	compatible := strings.Replace(fileWithEveryKey, "externalIPs: 203.0.113.1, ", "", 1) // cloudProvider excludes it
	if err := os.WriteFile(file, []byte(compatible), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Check(file); err != nil {
		t.Error(err)
	}
	if err := Check(file + ".none"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a missing file: got %v, want ErrNotExist", err)
	}
}

func TestFlags(t *testing.T) {
	c := Default()
	flags := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(flags, c, "socket")
	if flags.Lookup("socket") != nil {
		t.Error("the excluded flag --socket was added")
	}
	if f := flags.Lookup("restart-backoff"); f == nil || f.DefValue != "10s" || f.Value.Type() != "duration" {
		t.Errorf("flag = %+v, want a duration with the default 10s", f)
	}
	if err := flags.Parse([]string{"--name=n2", "--restart-backoff", "2s", "--log-level=warn"}); err != nil {
		t.Fatal(err)
	}
	if c.Name != "n2" || c.RestartBackoff.Duration != 2*time.Second || c.LogLevel != "warn" {
		t.Errorf("the flags were not applied: %+v", c)
	}
	for _, wrong := range []string{"--name=N", "--restart-backoff=9h", "--pod-cidr=x", "--log-level=loud"} {
		if err := flags.Parse([]string{wrong}); err == nil || !strings.Contains(err.Error(), strings.Split(wrong, "=")[0]) {
			t.Errorf("%s: error = %v, want one that names the flag", wrong, err)
		}
	}
	for _, k := range keys(c) {
		if k.flag() == "" && !strings.Contains(k.path, ".") {
			t.Errorf("%s has no flag", k.path)
		}
	}
}

// Changed separates the keys that a running agent can reload from those that need a restart.
func TestChanged(t *testing.T) {
	a, b := Default(), Default()
	if reload, restart := Changed(a, b); len(reload)+len(restart) > 0 {
		t.Errorf("want no changes, got reload %v, restart %v", reload, restart)
	}
	b.LogLevel, b.Limits.Writes, b.PodCIDR, b.RestartBackoff = "debug", 1, "10.9.0.0/16", Duration{time.Second}
	reload, restart := Changed(a, b)
	if !slices.Equal(reload, []string{"logLevel", "limits.writes"}) || !slices.Equal(restart, []string{"podCIDR", "restartBackoff"}) {
		t.Errorf("wrong changed keys: reload %v, restart %v", reload, restart)
	}
}

const schemaFile = "../../docs/config.schema.json"

// TestSchemaMatchesValidation compares docs/config.schema.json with the type,
// and its defaults and examples with the parser.
func TestSchemaMatchesValidation(t *testing.T) {
	if *update {
		if err := os.WriteFile(schemaFile, Schema(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	have, err := os.ReadFile(schemaFile)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(Schema()), string(have)); d != "" {
		t.Errorf("%s is out of date: make docs\n%s", schemaFile, d)
	}
	var s struct {
		AdditionalProperties bool
		Properties           map[string]struct {
			Type, Description string
			Properties        map[string]struct{ Description string }
		}
	}
	if err := json.Unmarshal(have, &s); err != nil || s.AdditionalProperties {
		t.Fatalf("want a valid schema without additionalProperties: %v: %s", err, have)
	}
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		p, ok := s.Properties[keyName(f)]
		if !ok || p.Description == "" {
			t.Errorf("%s has no description in the schema: %+v", keyName(f), p)
		}
	}
	if len(s.Properties["limits"].Properties) != 3 {
		t.Errorf("want 3 properties of limits: %+v", s.Properties["limits"])
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{
		fileWithEveryKey, "", "---", "name: [", "a: &a [*a]", "limits: &l {reads: 1}\nx: *l", "limits: {reads: 0x10}", "? {a: b}\n: c",
		"restartBackoff: !!binary aGVsbG8=", "name: !!null x", "\xff\xfe", "name: |\n  a\n  b\n", "- - - -", "{{{{", "name: \"\\0\"", "<<: *x",
		"limits: &a {reads: *a}", "%YAML 1.1\n---\nname: on\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		c := Default()
		err := Parse(c, "f", text)
		var problems Problems
		if err != nil {
			if !errors.As(err, &problems) || len(problems) == 0 {
				t.Fatalf("error = %v, want Problems", err)
			}
			for _, p := range problems {
				if strings.TrimSpace(p.Text) == "" || p.Line < 0 || p.Line > 1+strings.Count(string(text), "\n")+strings.Count(string(text), "\r")+strings.Count(string(text), "\u2028")+strings.Count(string(text), "\u2029")+strings.Count(string(text), "\u0085") {
					t.Errorf("problem without a text or a valid line: %+v", p)
				}
			}
			if d := cmp.Diff(Default(), c); d != "" {
				t.Errorf("an invalid file changed the configuration: %s", d)
			}
			return
		}
		// Accepted values are within their ranges.
		for _, k := range keys(c) {
			if !k.value.IsZero() {
				if err := k.check(); err != nil {
					t.Errorf("%s: %v", k.path, err)
				}
			}
		}
	})
}
