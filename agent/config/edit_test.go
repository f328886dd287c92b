package config

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// Comments, order, line endings and a byte order mark survive an edit. A flow mapping ({...}) cannot be edited line by
// line, so it is an error.
func TestEditKeepsTheRestOfTheFile(t *testing.T) {
	changes := []Change{{Key: "advertise", To: "10.0.0.2"}, {Key: "maxPods", To: "50"}}
	for text, want := range map[string]string{
		"":                        "advertise: \"10.0.0.2\"\nmaxPods: 50\n",
		"# notes\n#advertise: x":  "# notes\n#advertise: x\nadvertise: \"10.0.0.2\"\nmaxPods: 50\n",
		"maxPods: 7\nname: a\n":   "maxPods: 50\nname: a\nadvertise: \"10.0.0.2\"\n",
		"\ufeffmaxPods : 7\r\n\n": "\ufeffmaxPods: 50\r\n\nadvertise: \"10.0.0.2\"\n",
	} {
		if got, err := edit("f", []byte(text), changes); err != nil || string(got) != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	if got, err := edit("f", []byte("cluster: a\nconsul: b:1\n"), []Change{{Key: "consul"}}); err != nil || string(got) != "cluster: a\n\n" {
		t.Errorf("an unset key: %q, %v", got, err)
	}
	if _, err := edit("f", []byte("{name: a}\n"), changes); err == nil || !strings.Contains(err.Error(), "set advertise there") {
		t.Errorf("a flow mapping: %v", err)
	}
	for text, want := range map[string]string{
		"name: a": "name: a\nsnapshots:\n  keep: 2\n",
		"snapshots: # mine\n    interval: 1h\nname: a\n": "snapshots: # mine\n    interval: 1h\n    keep: 2\nname: a\n",
		"snapshots:\r\n keep: 9\r\n":                     "snapshots:\r\n keep: 2\r\n",
		"snapshots: {keep: 9}\n":                         "",
	} {
		if got, err := edit("f", []byte(text), []Change{{Key: "snapshots.keep", To: "2"}}); string(got) != want || (err != nil) != (want == "") {
			t.Errorf("a nested key in %q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

// Fixed marks a setting that cannot change while pods run. If such a setting is unset, like the name here, it keeps its
// value. 10.244.0.0/16 and 110 are the defaults.
func TestChanges(t *testing.T) {
	was, next := Default(), Default()
	was.Name, was.Advertise, next.MaxPods, next.PodCIDR = "a", "10.0.0.1", 5, "10.1.0.0/16"
	want := []Change{
		{Key: "podCIDR", Flag: "pod-cidr", From: "10.244.0.0/16", To: "10.1.0.0/16", Fixed: true},
		{Key: "maxPods", Flag: "max-pods", From: "110", To: "5"},
		{Key: "advertise", Flag: "advertise", From: "10.0.0.1"},
	}
	if got := was.Values().Changes(next.Values()); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The flag replaces the file's value. Repeated flags accumulate, without duplicates.
func TestTheTLSSANFlag(t *testing.T) {
	parse := func(args ...string) (string, error) {
		c, flags := Default(), pflag.NewFlagSet("", pflag.ContinueOnError)
		flags.Usage = func() {}
		c.TLSSANs = "from-the-file"
		AddFlags(flags, c)
		err := flags.Parse(args)
		return c.TLSSANs, err
	}
	if got, err := parse("--tls-san=API.example.org, 203.0.113.7", "--tls-san=*.example.org,203.0.113.7,2001:db8::1"); err != nil || got != "API.example.org,203.0.113.7,*.example.org,2001:db8::1" {
		t.Errorf("repeated: %q, %v", got, err)
	}
	if got, err := parse("--tls-san="); err != nil || got != "" {
		t.Errorf("unset: %q, %v", got, err)
	}
	for _, bad := range []string{"https://a.example.org", "a.example.org:7420", "a b", "fe80::1%eth0", "bücher.example"} {
		if _, err := parse("--tls-san=" + bad); err == nil || !strings.Contains(err.Error(), "neither an IP address nor a DNS name") {
			t.Errorf("%s: %v", bad, err)
		}
	}
}

func TestAnOptionalBoolTellsFalseFromUnset(t *testing.T) {
	const flag = "--cni-standard-dns-port"
	for arg, want := range map[string]OptionalBool{flag: True, flag + "=0": False, flag + "=": Unset} {
		c, flags := Default(), pflag.NewFlagSet("", pflag.ContinueOnError)
		AddFlags(flags, c)
		if err := flags.Parse([]string{flag, arg}); err != nil || c.CNI.StandardDNSPort != want {
			t.Errorf("%s: got %q, %v; want %q", arg, c.CNI.StandardDNSPort, err, want)
		}
		saved := Default()
		text, err := edit("f", []byte("cni:\n  standardDNSPort: true\n"), []Change{{Key: "cni.standardDNSPort", To: string(want)}})
		if err == nil {
			err = Parse(saved, "f", text)
		}
		if err != nil || saved.CNI.StandardDNSPort != want {
			t.Errorf("%s: saved %q, %v", arg, text, err)
		}
	}
}
