package config

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func nodeFlags(args ...string) (*Config, error) {
	c, flags := Default(), pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	AddFlags(flags, c)
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	return c, c.Complete()
}

func TestNodeFlagsCanBeRepeated(t *testing.T) {
	c, err := nodeFlags("--node-label", "a=1,example.org/b=", "--node-label", "topology.kubernetes.io/zone=z,node.kubernetes.io/x=y",
		"--node-taint", "gpu:NoSchedule", "--node-taint", "gpu=yes:NoExecute", "--node-external-ip", "203.0.113.1", "--node-external-ip", "203.0.113.2")
	if err != nil {
		t.Fatal(err)
	}
	labels, _ := NodeLabels(c.Node.Labels)
	taints, _ := NodeTaints(c.Node.Taints)
	external, _ := ExternalIPs(c.Node.ExternalIPs)
	const want = "map[a:1 example.org/b: node.kubernetes.io/x:y topology.kubernetes.io/zone:z] [{gpu  NoSchedule <nil>} {gpu yes NoExecute <nil>}] [203.0.113.1 203.0.113.2]"
	if got := fmt.Sprint(labels, taints, external); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// A join request holds 64 labels and 64 taints, and one taint is left for --cloud-provider. 10.244.0.1 is in the
// default pod range.
func TestInvalidNodeFlags(t *testing.T) {
	var many []string
	for i := range 65 {
		many = append(many, fmt.Sprintf("k%d=v:NoSchedule", i))
	}
	for args, want := range map[string]string{
		"--node-label=a":                                           "use KEY=VALUE",
		"--node-label==b":                                          "not a valid label",
		"--node-label=a=b=c":                                       "not a valid label",
		"--node-label=a=1 --node-label=a=2":                        "two values",
		"--node-label=node-role.kubernetes.io/worker=":             "troupe label nodes",
		"--node-label=node-restriction.kubernetes.io/pci=true":     "cannot set the label",
		"--node-label=k8s.io/x=y":                                  "cannot set the label",
		"--node-label=kubernetes.io/hostname=other":                "set by the agent",
		"--node-label=" + strings.Join(many, ","):                  "at most 64",
		"--node-taint=a=b":                                         "KEY[=VALUE]:EFFECT",
		"--node-taint=a:NoSchedule-":                               "KEY[=VALUE]:EFFECT",
		"--node-taint=:NoSchedule":                                 "not a valid taint",
		"--node-taint=a=1:NoSchedule,a=2:NoSchedule":               "listed twice",
		"--node-taint=" + strings.Join(many, ","):                  "at most 63",
		"--node-external-ip=example.org":                           "not an IP address",
		"--node-external-ip=fe80::1":                               "cannot reach",
		"--node-external-ip=127.0.0.1":                             "cannot reach",
		"--node-external-ip=10.244.0.1":                            "pods or Services",
		"--node-external-ip=203.0.113.1 --cloud-provider=external": "remove one of the two",
		"--provider-id=a\nb":                                       "printable",
		"--provider-id=" + strings.Repeat("x", 2049):               "at most 2048",
		"--cloud-provider=aws":                                     "not one of external",
		"--loopback-api-port=7420":                                 "choose another port",
		"--loopback-api-port=10250":                                "choose another port",
		"--image-credential-provider-config=/etc/providers.yaml":   "must be set together",
		"--image-credential-provider-bin-dir=/opt/bin":             "must be set together",
	} {
		if _, err := nodeFlags(strings.Split(args, " ")...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: got %v, want %q", args, err, want)
		}
	}
}
