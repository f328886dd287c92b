package custom_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/dns/custom"
)

// Names ignore case and a final dot. An exact name wins over a wildcard, and the longest wildcard over the others. A
// result is printed as "{ADDRESSES ALIAS} FOUND".
func TestRecords(t *testing.T) {
	records, err := custom.ParseRecords("NAS.lan=10.0.0.5, nas.lan.=fd00::5,nas.lan=10.0.0.5,*.lan=10.0.0.1,*.apps.lan=Web.default.svc.cluster.local")
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{
		"nas.lan.":      "{[10.0.0.5 fd00::5] } true",
		"tv.lan.":       "{[10.0.0.1] } true",
		"a.b.apps.lan.": "{[] web.default.svc.cluster.local.} true",
		"lan.":          "{[] } false",
		"plan.":         "{[] } false",
		".":             "{[] } false",
	} {
		if got := fmt.Sprint(records.Find(name)); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

// A resolver without a domain serves ".", that is, all other names. The default port is 53.
func TestUpstreams(t *testing.T) {
	got, err := custom.ParseUpstreams("Corp.example=10.0.0.53,corp.example.=[fd00::53]:54,192.168.1.1,.=192.168.1.2:5353")
	if want := "map[.:[192.168.1.1:53 192.168.1.2:5353] corp.example.:[10.0.0.53:53 [fd00::53]:54]]"; err != nil || fmt.Sprint(got) != want {
		t.Errorf("got %v, %v; want %s", got, err, want)
	}
}

// "ok=alias" is invalid only because "ok" already has an address. A DNS label has at most 63 characters.
func TestInvalidItemsAreNamed(t *testing.T) {
	for _, item := range []string{"nas", "=10.0.0.5", "a=", "a=10.0.0.256", "10.0.0.5=a", "a..b=c", "*=10.0.0.5", "a=*.b", "a=fe80::1%eth0", "ok=alias", strings.Repeat("a", 64) + "=b"} {
		if _, err := custom.ParseRecords("ok=10.0.0.1," + item); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", item)) {
			t.Errorf("record %q: got %v, want an error that quotes the item", item, err)
		}
	}
	for _, item := range []string{"corp", "corp=", "corp=ns.corp", "=10.0.0.1", "*.corp=10.0.0.1", "corp=10.0.0.1:0", "corp=10.0.0.1:65536", "0.0.0.0"} {
		if _, err := custom.ParseUpstreams(item); err == nil || !strings.Contains(err.Error(), fmt.Sprintf("%q", item)) {
			t.Errorf("upstream %q: got %v, want an error that quotes the item", item, err)
		}
	}
}

// A wildcard record over a search domain would match every name to which a client appends that domain.
func TestCoveredSearchDomain(t *testing.T) {
	for name, want := range map[string]bool{"*.home.test.": true, "*.test.": true, "*.apps.home.test.": false, "home.test.": false} {
		if _, got := (custom.Records{name: {}}).CoveredSearchDomain([]string{".", "lan", "Home.test."}); got != want {
			t.Errorf("%s covers the search domain home.test: got %v, want %v", name, got, want)
		}
	}
}
