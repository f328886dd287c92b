package local

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/identity"
	"github.com/troupe-sh/troupe/internal/advice"
)

const (
	moveRetry    = 500 * time.Millisecond
	moveReminder = time.Minute // between two warnings with the same cause
)

// claimIdentity returns once this host holds the node's identity. At an unchanged address it
// neither sends nor writes anything.
func (c *cluster) claimIdentity(ctx context.Context, d *dataDir) error {
	if !c.identity.State().MustMove(c.store.Machine(), c.tlsAddress()) {
		if err := c.identity.Update(func(s *identity.State) { s.Own.Address, s.Recovered = c.tlsAddress(), false }); err != nil {
			c.process.log.Warn("cannot record this node's address, so a clone of its disk would not be detected", "error", err)
		}
		return nil
	}
	outcome, err := c.move(ctx, d)
	if err != nil {
		return err
	}
	if !outcome.Granted {
		_ = os.Remove(d.PIDFile()) // or the keeper would retry until the original is down for a moment
		if c.identity.State().Own.Address == c.tlsAddress() {
			return RefusedError{d.superseded(outcome.Original, c.tlsAddress())}
		}
		return RefusedError{d.duplicate(outcome.Original, c.tlsAddress())}
	}
	c.process.log.Info("this node has moved to a new address", "address", c.tlsAddress())
	return c.identity.Update(func(s *identity.State) {
		s.Grant(outcome)
		s.Recovered = false
	})
}

// duplicate is the advice for a copy of a node that is running at original.
func (d *dataDir) duplicate(original, own string) error {
	return advice.New(
		fmt.Errorf("node %s is already running at %s, and this host (%s) has a copy of its data directory, as after cloning a virtual machine", d.node(), original, own),
		advice.Option{Purpose: "stop this copy's pods and discard its identity, keeping the volumes' data (it can then join under another --name)", Commands: []string{d.purge()}},
		advice.Option{Purpose: "replace the other host with this one (then start this agent again)", Commands: []string{"troupe down  # on " + original}},
	)
}

// superseded is the advice for a host whose identity the host at holder has taken over.
func (d *dataDir) superseded(holder, own string) error {
	return advice.New(
		fmt.Errorf("node %s is already running at %s, which took over its identity from this host (%s): the volumes on each host may have writes that the other lacks", d.node(), holder, own),
		advice.Option{Purpose: "return to this host and its volumes' data (then start this agent again)", Commands: []string{"troupe down  # on " + holder}},
		advice.Option{Purpose: "continue with the other host, and keep the volumes' data here for recovery", Commands: []string{d.purge()}},
	)
}

// move runs an [identity.Move] until it is granted or refused.
func (c *cluster) move(ctx context.Context, d *dataDir) (outcome identity.Outcome, err error) {
	log, state := c.process.log, c.identity.State()
	m := identity.Move{Machine: c.store.Machine(), Address: c.tlsAddress(), Previous: state.Holder(c.store.Machine()), Servers: d.serverList(), Forced: state.Recovered}
	log.Info("checking that no other copy of this node is running", "address", m.Address, "previous", m.Previous.Address)
	if c.server() {
		server, err := c.serveWhileMoving()
		if err != nil {
			return outcome, err
		}
		defer server.Close()
	}
	var rendezvous *consul.Rendezvous
	if config := c.consul(); config.Address != "" {
		config.Self = c.self()
		if rendezvous, err = consul.NewRendezvous(config); err != nil {
			return outcome, err
		}
		defer rendezvous.Close()
	}
	for warned := map[string]time.Time{}; ; {
		m.Forced = c.takeReconnect().Force || m.Forced
		var listed []string
		var consulErr error
		if rendezvous != nil {
			listed, consulErr = rendezvous.Servers(ctx)
		}
		sighting := make(chan identity.Sighting, 1)
		go func() { sighting <- c.probe(ctx, m.Machine, m.Previous, m.Request()) }()
		responses := c.askServers(ctx, listed, m.Request(), nil)
		own := <-sighting
		if ctx.Err() != nil {
			return outcome, ctx.Err()
		}
		if outcome = m.Step(time.Now(), own, responses); outcome.Granted || outcome.Original != "" {
			return outcome, nil
		}
		if outcome.Blocked != "" && time.Since(warned[outcome.Blocked]) > moveReminder {
			warned[outcome.Blocked] = time.Now()
			if consulErr != nil {
				log.Warn("cannot look for the servers in Consul", "error", consulErr)
			}
			log.Warn(fmt.Sprintf("this node's address has changed from %s to %s, and the agent waits because it could be a clone: %s. "+
				"If the servers have new addresses too, run '%s'. If they are down and no other copy of this node is running, add --force",
				state.Own.Address, m.Address, outcome.Blocked, d.Command("reconnect", "SERVER-IP")))
		}
		time.Sleep(moveRetry)
	}
}

// serveWhileMoving lets servers that have all moved confirm each other.
func (c *cluster) serveWhileMoving() (*http.Server, error) {
	l, err := tls.Listen("tcp", c.tlsAddress(), c.store.Listener("http/1.1"))
	if err != nil {
		return nil, fmt.Errorf("listen for other nodes: %w: free the port, or choose another with --port", err)
	}
	server := quietServer(c.serveIdentity(unavailable))
	go server.Serve(l) //nolint:errcheck // it returns when the server is closed
	return server, nil
}

// unavailable responds to clients while the agent has no API.
var unavailable = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "this server is not connected to its cluster yet: see its agent's log", http.StatusServiceUnavailable)
})

func quietServer(h http.Handler) *http.Server {
	return &http.Server{Handler: h, ReadTimeout: time.Minute, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)}
}
