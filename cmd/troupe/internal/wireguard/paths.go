package wireguard

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/messages"
)

func printStatus(w io.Writer, s *messages.MeshStatus) error {
	fmt.Fprintln(w, describe(s))
	if len(s.GetNodes()) == 0 {
		return nil
	}
	rows := [][]string{{"NODE", "IMPLEMENTATION", "MTU", "ERROR"}}
	for _, n := range s.GetNodes() {
		mtu := "-"
		if n.GetMtu() != 0 {
			mtu = fmt.Sprint(n.GetMtu())
		}
		rows = append(rows, []string{n.GetNode(), cmp.Or(n.GetImplementation(), "-"), mtu, cmp.Or(n.GetError(), "-")})
	}
	fmt.Fprintln(w)
	if err := output.Table(w, rows); err != nil || len(s.GetNodes()) == 1 {
		return err
	}
	fmt.Fprintln(w)
	return PrintPaths(w, s)
}

// PrintPaths prints one row for each pair of nodes. It prints two if the ends disagree, or if the second has no
// endpoint: its row then shows the candidate addresses that it tries.
func PrintPaths(w io.Writer, s *messages.MeshStatus) error {
	rows := [][]string{{"FROM", "TO", "PATH", "ENDPOINT", "HANDSHAKE", "ROUND-TRIP"}}
	printed := map[[2]string]string{} // the PATH column, by FROM and TO
	for _, n := range s.GetNodes() {
		for _, p := range n.GetPaths() {
			kind, endpoint := kindText(p), p.GetEndpoint()
			if printed[[2]string{p.GetPeer(), n.GetNode()}] == kind && endpoint != "" {
				continue
			}
			printed[[2]string{n.GetNode(), p.GetPeer()}] = kind
			handshake := "-"
			if p.GetHandshakeAge() != nil {
				handshake = duration.HumanDuration(p.GetHandshakeAge().AsDuration())
			}
			roundTrip := "-"
			if p.GetRoundTrip() != nil {
				roundTrip = mesh.RoundTripText(p.GetRoundTrip().AsDuration())
			}
			addresses := cmp.Or(endpoint, strings.Join(p.GetCandidates(), ","), "-")
			rows = append(rows, []string{n.GetNode(), p.GetPeer(), kind, addresses, handshake, roundTrip})
		}
	}
	return output.Table(w, rows)
}

func kindText(p *messages.MeshPath) string {
	switch p.GetKind() {
	case messages.MeshPath_KIND_DIRECT:
		return "direct"
	case messages.MeshPath_KIND_RELAYED:
		return "via " + p.GetRelay()
	case messages.MeshPath_KIND_DOWN:
		return "down"
	}
	return "connecting"
}
