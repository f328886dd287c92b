package podactivity

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/dns/lookup"
	"github.com/troupe-sh/troupe/netproxy/connlog"
	"github.com/troupe-sh/troupe/runtime/host"
)

// summarize merges a pod's recorded TCP handshakes, open sockets and DNS lookups into its outgoing connections, most
// recent first. It omits the incoming connection to port 80, the attempt that has not been retransmitted yet, and the
// lookup that is older than ten minutes. Listeners on the same address count as one, with a queue of 3 + 4. The
// retransmitted attempt counts as current. The established socket has no recorded time, so it comes last.
func TestSourcesAreCombined(t *testing.T) {
	at, now := netip.MustParseAddrPort, time.Now()
	db, earlier := at("[fd00::9]:5432"), connlog.Events{Count: 2, Last: now.Add(-5 * time.Minute)}
	activity := summarize(map[netip.AddrPort]connlog.Destination{db: {Attempted: earlier, Refused: earlier}}, []host.TCPSocket{
		{State: host.Established, Local: at("10.0.0.2:80"), Remote: at("10.0.0.7:40000")},
		{State: host.Established, Local: at("10.0.0.2:40001"), Remote: at("10.0.0.3:6379")},
		{State: host.Connecting, Local: at("10.0.0.2:40002"), Remote: at("10.0.0.4:25"), Retransmits: 1},
		{State: host.Connecting, Local: at("10.0.0.2:40003"), Remote: at("10.0.0.5:25")},
		{State: host.Listening, Local: at("[::]:80"), Queued: 3},
		{State: host.Listening, Local: at("[::]:80"), Queued: 4},
	}, []lookup.Query{
		{Name: "db", Result: lookup.Resolved, Addresses: []netip.Addr{db.Addr()}},
		{Name: "a.test", Result: lookup.Failed, Count: 1, Last: now.Add(-time.Minute)},
		{Name: "old", Result: lookup.NotFound, Count: 1, Last: now.Add(-time.Hour)},
	}, now)
	var got []string
	for _, c := range activity.Connections {
		got = append(got, fmt.Sprintf("%s/%s %s %d", c.Host, c.Address, c.Result, c.Count))
	}
	want := []string{
		"/10.0.0.4:25 CONNECTION_RESULT_NO_RESPONSE 1",
		"a.test/ CONNECTION_RESULT_LOOKUP_FAILED 1",
		"db/[fd00::9]:5432 CONNECTION_RESULT_REFUSED 2",
		"/10.0.0.3:6379 CONNECTION_RESULT_ESTABLISHED 1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if l := activity.Listeners; len(l) != 1 || l[0].Queued != 7 {
		t.Errorf("the listeners are %v, want one with 7 connections", l)
	}
}

func TestPathsArePrintable(t *testing.T) {
	if got := printable("/é\x1b\xff\n"); got != "/é???" {
		t.Errorf("got %q, want question marks", got)
	}
}

// The agent tests the paths to other nodes from a pod's network namespace, at the tunnel's port, 8472.
func TestTheAgentsProbesAreNoConnectionsOfThePod(t *testing.T) {
	now := time.Now()
	once := connlog.Events{Count: 1, Last: now}
	for to, want := range map[string]int{"10.244.0.1:8472": 0, "10.244.0.1:80": 1} {
		handshakes := map[netip.AddrPort]connlog.Destination{netip.MustParseAddrPort(to): {Attempted: once, Refused: once}}
		if got := summarize(handshakes, nil, nil, now).Connections; len(got) != want {
			t.Errorf("%s: got %v, want %d connections", to, got, want)
		}
	}
}
