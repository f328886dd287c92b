//go:build integration

package connlog

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	links "github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/troupe-sh/troupe/internal/must"
)

// Start adds the nftables table troupe-connections to a pod's network namespace. Its sets, such as attempted4, count
// the pod's TCP connection attempts and their responses by destination, and Read returns them. A pod with NET_ADMIN can
// change the sets, so Read must not trust them.

// enterNewNetwork moves the calling goroutine to a network namespace that has only loopback.
func enterNewNetwork(t testing.TB) *os.File {
	runtime.LockOSThread()
	must.Succeed(t, unix.Unshare(unix.CLONE_NEWNET))
	must.Succeed(t, links.LinkSetUp(&links.Device{LinkAttrs: links.LinkAttrs{Index: 1}}))
	netns, err := os.Open("/proc/thread-self/ns/net")
	must.Succeed(t, err)
	t.Cleanup(func() { netns.Close() })
	return netns
}

func listen(t testing.TB, address string) net.Listener {
	l, err := net.Listen("tcp", address)
	must.Succeed(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func connect(t testing.TB, l net.Listener) (client, server net.Conn) {
	client, err := net.Dial("tcp", l.Addr().String())
	must.Succeed(t, err)
	server, err = l.Accept()
	must.Succeed(t, err)
	must.Succeed(t, server.(*net.TCPConn).SetLinger(0)) // closing it resets the connection
	return client, server
}

// Port 80 accepts, 81 is closed, and a firewall rule drops packets for 82. The reset that ends the accepted connection
// must not count as a refusal.
func TestOutcomesAreRecorded(t *testing.T) {
	netns, before := enterNewNetwork(t), time.Now().Add(-time.Minute)
	if _, err := Read(netns); err == nil {
		t.Error("reading before the start succeeded")
	}
	must.Succeed(t, Start(netns))
	must.Succeed(t, exec.Command("nft", "add table inet t; add chain inet t c { type filter hook input priority 0; }; add rule inet t c tcp dport 82 drop").Run())
	for _, host := range []string{"127.0.0.1", "[::1]"} {
		client, server := connect(t, listen(t, host+":80"))
		server.Close()
		client.Close()
		must.Succeed(t, Start(netns)) // neither clears the record nor doubles the rules
		_, _ = net.Dial("tcp", host+":81")
		_, _ = net.DialTimeout("tcp", host+":82", time.Second)
		all, err := Read(netns)
		must.Succeed(t, err)
		for port, want := range map[string]string{":80": "1 0 false", ":81": "0 1 false", ":82": "0 0 true"} {
			d := all[netip.MustParseAddrPort(host+port)]
			if last := d.Attempted.Last; last.Before(before) || last.After(time.Now()) {
				t.Errorf("%s%s: the attempt at %s is not during the test", host, port, last)
			}
			if got := fmt.Sprint(d.Accepted.Count, d.Refused.Count, d.Unanswered(time.Now().Add(time.Minute)).Count > 0); got != want {
				t.Errorf("%s%s: accepted, refused, unanswered = %s, want %s", host, port, got, want)
			}
		}
	}
	// A pod's own tools must be able to list the table.
	if out, err := exec.Command("nft", "list", "ruleset").CombinedOutput(); err != nil || !strings.Contains(string(out), "gc-interval 10m") {
		t.Errorf("nft list ruleset: %v\n%s", err, out)
	}
}

func TestAFullRecordBlocksNothing(t *testing.T) {
	netns := enterNewNetwork(t)
	must.Succeed(t, Start(netns))
	for port := range 2 * MaxDestinations {
		client, server := connect(t, listen(t, fmt.Sprint("127.0.0.1:", 1000+port)))
		server.Close()
		client.Close()
	}
	all, err := Read(netns)
	if err != nil || len(all) != MaxDestinations {
		t.Errorf("%d destinations (%v), want %d", len(all), err, MaxDestinations)
	}
}

func shell(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func TestAPodCanManageItsOwnRules(t *testing.T) {
	for name, script := range map[string]string{
		"flush":            "nft flush ruleset",
		"save and restore": `saved=$(nft list ruleset); nft flush ruleset; echo "$saved" | nft -f -`,
		"redirect":         "nft 'add table ip t; add chain ip t c { type nat hook output priority -100; }; add rule ip t c tcp dport 81 redirect to 82'",
	} {
		t.Run(name, func(t *testing.T) {
			netns := enterNewNetwork(t)
			must.Succeed(t, Start(netns))
			_, _ = net.Dial("tcp", "127.0.0.1:80")
			shell(t, script)
			must.Succeed(t, Start(netns))
			_, _ = net.Dial("tcp", "127.0.0.1:81")
			if all, err := Read(netns); all[netip.MustParseAddrPort("127.0.0.1:81")].Refused.Count != 1 {
				t.Errorf("got %v (%v), want one refusal on port 81", all, err)
			}
		})
	}
}

func TestMalformedUserDataIsIgnored(t *testing.T) {
	netns := enterNewNetwork(t)
	must.Succeed(t, Start(netns))
	conn, err := dial(netns)
	must.Succeed(t, err)
	defer conn.Close()
	list := nl.NewRtAttr(unix.NLA_F_NESTED|unix.NFTA_LIST_ELEM, nil)
	list.AddRtAttr(unix.NLA_F_NESTED|unix.NFTA_SET_ELEM_KEY, nil).AddRtAttr(unix.NFTA_DATA_VALUE, make([]byte, 8))
	list.AddRtAttr(unix.NFTA_SET_ELEM_USERDATA, []byte{0, 255}) // a comment that lacks its 255 bytes
	var b batch
	b.add(unix.NFT_MSG_NEWSETELEM, netlink.Create, func(e *netlink.AttributeEncoder) {
		e.String(unix.NFTA_SET_ELEM_LIST_SET, "attempted4")
		e.Bytes(netlink.Nested|unix.NFTA_SET_ELEM_LIST_ELEMENTS, list.Serialize())
	})
	must.Succeed(t, b.commit(conn))
	if all, err := Read(netns); err != nil || len(all) > 0 {
		t.Errorf("got %v (%v), want no destination", all, err)
	}
}

// A genuine set has at most MaxDestinations (128) elements.
func TestAnOversizedSetIsRejected(t *testing.T) {
	netns := enterNewNetwork(t)
	shell(t, `nft "table inet troupe-connections { set attempted4 { type inet_service; elements = { $(seq -s, 5000) }; }; }"`)
	if _, err := Read(netns); !errors.Is(err, errOversized) {
		t.Errorf("got %v, want %v", err, errOversized)
	}
}

func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		b.StopTimer()
		netns := enterNewNetwork(b)
		b.StartTimer()
		must.Succeed(b, Start(netns))
	}
}

func BenchmarkRead(b *testing.B) {
	netns := enterNewNetwork(b)
	must.Succeed(b, Start(netns))
	for b.Loop() {
		_, err := Read(netns)
		must.Succeed(b, err)
	}
}

func BenchmarkTraffic(b *testing.B) {
	for _, recorded := range []bool{false, true} {
		setUp := func(b *testing.B) net.Listener {
			if netns := enterNewNetwork(b); recorded {
				must.Succeed(b, Start(netns))
			}
			return listen(b, "127.0.0.1:80")
		}
		b.Run(fmt.Sprint("connection/recorded=", recorded), func(b *testing.B) {
			l := setUp(b)
			for b.Loop() {
				client, server := connect(b, l)
				server.Close()
				client.Close()
			}
		})
		b.Run(fmt.Sprint("round trip/recorded=", recorded), func(b *testing.B) {
			client, server := connect(b, setUp(b))
			defer client.Close()
			defer server.Close()
			data := []byte{0}
			for b.Loop() {
				_, _ = client.Write(data)
				_, _ = server.Read(data)
				_, _ = server.Write(data)
				_, _ = client.Read(data)
			}
		})
	}
}
