package join

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/troupe-sh/troupe/api/mesh"
	"github.com/troupe-sh/troupe/messages"
)

// This file is the node's side of checking that a server can reach it before it joins.
// With a WireGuard mesh, the proof is a handshake. Otherwise the node listens on the agent's ports and
// sends a random string, the greeting, which the server compares with the one in the join request.

// ErrHost marks a failure of the joining host, which no other server or attempt can avoid.
var ErrHost = errors.New("this host cannot join")

// NodeMesh is a joining node's WireGuard interface.
type NodeMesh interface {
	// Announcement returns what peers need to connect to the node, such as its public key. It creates no
	// interface.
	Announcement() (mesh.Announcement, error)
	// Greet tries to complete a handshake with a server, first at addr, until stop is called.
	Greet(server mesh.Announcement, addr netip.Addr) (stop func(), err error)
	// Joined saves the mesh of which the node has become a member.
	Joined(mesh.Topology) error
}

// prepare asks the server how it checks that this node is reachable, and completes req. The host takes part in
// that check until stop is called.
func (o Options) prepare(ctx context.Context, client messages.ClusterClient, req *messages.Join) (stop func(), err error) {
	announceErr := o.addAnnouncement(req) // it matters only to a cluster with a mesh
	var server peer.Peer
	req.Now = timestamppb.New(o.Now())
	prepared, err := client.PrepareJoin(ctx, req, grpc.Peer(&server))
	if status.Code(err) == codes.FailedPrecondition && announceErr != nil {
		// A cluster with a mesh rejects a request without an announcement and blames the node's version, so add
		// the real cause.
		return nil, errors.Join(announceErr, fromStatus(err))
	}
	olderServer := status.Code(err) == codes.Unimplemented && server.LocalAddr != nil // an earlier release checks nothing
	if err != nil && !olderServer {
		return nil, err
	}
	agentAddr, err := o.Locate(addrOf(server.LocalAddr))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHost, err)
	}
	req.Address, req.Port = agentAddr.Addr().String(), uint32(agentAddr.Port())
	if prepared.GetWireguard() == "" {
		if o.RequireMesh {
			return nil, fmt.Errorf(`%w with --wireguard, because the cluster does not use WireGuard: run "troupe wireguard on" on a server, and join again with the same token`, ErrHost)
		}
		req.Wireguard = ""
		req.Greeting = []byte(rand.Text())
		return serveGreeting(agentAddr, req.Greeting)
	}
	announced, err := mesh.ParseAnnouncement(prepared.Wireguard)
	if err != nil {
		return nil, fmt.Errorf("invalid WireGuard announcement in the server's response: %w", err)
	}
	if err := o.addAnnouncement(req); err != nil { // Locate may have selected another network
		return nil, err
	}
	if stop, err = o.Mesh.Greet(announced, addrOf(server.Addr)); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrHost, err)
	}
	return stop, nil
}

// addAnnouncement validates this node's WireGuard announcement and adds it to req.
func (o Options) addAnnouncement(req *messages.Join) error {
	announcement, err := o.Mesh.Announcement()
	if err == nil {
		_, err = mesh.ParseAnnouncement(announcement.String())
	}
	if err != nil {
		return fmt.Errorf("%w a cluster with WireGuard: %w", ErrHost, err)
	}
	req.Wireguard = announcement.String()
	return nil
}

func addrOf(a net.Addr) netip.Addr {
	tcp, _ := a.(*net.TCPAddr)
	return tcp.AddrPort().Addr().Unmap()
}

// serveGreeting sends greeting to each connection at the agent's two ports, until stop is called.
func serveGreeting(agentAddr netip.AddrPort, greeting []byte) (stop func(), err error) {
	var listeners []net.Listener
	var serving sync.WaitGroup
	stop = func() {
		for _, l := range listeners {
			l.Close()
		}
		serving.Wait()
	}
	for _, port := range []uint16{agentAddr.Port(), agentAddr.Port() + 1} {
		l, err := net.Listen("tcp", netip.AddrPortFrom(agentAddr.Addr(), port).String())
		if err != nil {
			stop()
			return nil, fmt.Errorf("%w: %w: free the port, or choose another with --port", ErrHost, err)
		}
		listeners = append(listeners, l)
		serving.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				_, _ = conn.Write(greeting) // the server reports what it did not get
				conn.Close()
			}
		})
	}
	return stop, nil
}

// headStart is how long a server can take to accept a connection before a later one is tried too.
const headStart = 300 * time.Millisecond

// nearestFirst moves the first server that accepts a connection to the front. A token can have
// addresses of another site's private network, each of which would cost a timeout.
func nearestFirst(ctx context.Context, servers []string) []string {
	if len(servers) < 2 {
		return servers
	}
	var dialing sync.WaitGroup
	defer dialing.Wait()
	ctx, cancel := context.WithTimeout(ctx, connectParams.MinConnectTimeout)
	defer cancel()
	results := make(chan string, len(servers)) // "" for a failure
	for i, server := range servers {
		dialing.Go(func() {
			select {
			case <-time.After(time.Duration(i) * headStart):
			case <-ctx.Done():
			}
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", server)
			if err != nil {
				results <- ""
				return
			}
			conn.Close()
			results <- server
		})
	}
	for range servers {
		if first := <-results; first != "" {
			others := slices.DeleteFunc(slices.Clone(servers), func(s string) bool { return s == first })
			return append([]string{first}, others...)
		}
	}
	return servers
}
