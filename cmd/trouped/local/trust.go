package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/discovery"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/build"
)

const (
	joinWait  = time.Minute
	joinAgain = time.Second
)

// openStore opens this node's key and certificate. A single node that creates a cluster keeps its own.
func (c *cluster) openStore(ctx context.Context) (err error) {
	o := c.process.settings
	dir := filepath.Join(o.DataDir, pkiDir)
	if own := pki.Inspect(dir); o.Join == "" && !own.Issued && !own.HasCAKey && pki.Inspect(filepath.Join(o.DataDir, aloneDir)).Issued {
		if err := c.promote(ctx); err != nil {
			return err
		}
	}
	if c.store, err = pki.Open(dir, nil); err != nil {
		return err
	}
	c.store.AddSANs(o.extraSANs()...)
	return nil
}

// trust makes sure that the machine belongs to its cluster: it has joined before,
// joins with the token that it was given, or begins the cluster.
func (c *cluster) trust(ctx context.Context) error {
	p, o := c.process, c.process.settings
	switch {
	case c.store.Joined():
		if o.Join != "" {
			token, err := pki.ParseToken(o.Join)
			if err != nil {
				return fmt.Errorf("--join: %w", err)
			}
			if err := c.store.Belongs(token.CA); err != nil {
				return fmt.Errorf("--join: %w", err)
			}
			if err := c.seeds.Add(token.Servers()); err != nil {
				return err
			}
			p.log.Info("this node has already joined: the token was not used, except for its server addresses", "cluster", c.store.Cluster().Name)
		}
	case o.Join != "":
		if err := c.join(ctx); err != nil {
			return err
		}
	default:
		return c.found(ctx)
	}
	if !c.server() {
		return nil
	}
	err := p.openSealer()
	if err != nil {
		return err
	}
	ca, err := c.store.OpenCA(p.sealer)
	if err != nil {
		return err
	}
	return c.store.IssueOwn(ca, c.address) // even an expired server can start without the others
}

// found begins the cluster.
func (c *cluster) found(ctx context.Context) error {
	p, o := c.process, c.process.settings
	if err := c.checkNameUnused(ctx); err != nil {
		return err
	}
	if err := p.openSealer(); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(o.DataDir, pkiDir, founder), nil, 0o600); err != nil {
		return err
	}
	ca, err := c.store.Found(p.sealer, pki.Cluster{Name: cmp.Or(o.Cluster, o.Name), Pods: o.Pods, Services: o.Services.Prefix, Domain: o.ClusterDomain}, o.Name, c.address)
	if err != nil {
		return err
	}
	p.log.Info("created a new cluster with this node as its first server", "cluster", c.store.Cluster().Name, "id", ca.Cluster())
	return nil
}

// founder is the file that tells a cluster's first machine from those that came
// to it.
const founder = "founder"

// joined tells whether the machine came to a cluster that was there: the first
// one had a journal of its own, or no token.
func (c *cluster) joined() bool {
	_, err := os.Stat(filepath.Join(c.process.settings.DataDir, pkiDir, founder))
	return errors.Is(err, os.ErrNotExist)
}

// join makes this machine a member with the token that it was given.
func (c *cluster) join(ctx context.Context) error {
	p, o := c.process, c.process.settings
	ctx, cancel := context.WithTimeout(ctx, joinWait)
	defer cancel()
	token, err := pki.ParseToken(o.Join)
	if err != nil {
		return fmt.Errorf("--join: %w", err)
	}
	// Its sealing keys are others than the cluster's, which would be seen only when
	// the token is used up. Keys without a journal may be of a join that was broken off.
	if _, err := os.Stat(p.journalDir()); token.Role == pki.RoleServer && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("--join: %s exists, so this node has data of its own, and a joining server must be empty: run \"troupe down --purge\" first", p.journalDir())
	}
	if o.Consul == "" && len(token.Servers()) == 0 {
		return RefusedError{errors.New("--join: the token has no server addresses, because some nodes of its cluster run a release that needs Consul: upgrade them and create a new token, or add --cluster and --consul")}
	}
	if err := c.seeds.Add(token.Servers()); err != nil {
		return err
	}
	for {
		err := c.tryToJoin(ctx, token)
		if err == nil {
			p.log.Info("joined the cluster", "cluster", c.store.Cluster().Name, "role", token.Role)
			return nil
		}
		if errors.Is(err, join.ErrRefused) || errors.Is(err, consul.ErrRights) {
			return err
		}
		p.log.Warn("cannot join the cluster yet; retrying", "error", err)
		select {
		case <-time.After(joinAgain):
		case <-ctx.Done():
			return fmt.Errorf("could not join the cluster within %s: %w; check that a server is running and that this host can reach its port", joinWait, err)
		}
	}
}

func (c *cluster) tryToJoin(ctx context.Context, token pki.Token) error {
	o := c.process.settings
	servers, err := c.joinServers(ctx, token)
	if err != nil {
		return err
	}
	return join.Join(ctx, join.Options{
		Store: c.store, SealPath: filepath.Join(o.DataDir, sealKey), Token: o.Join, Servers: servers, Node: o.Name,
		Address: o.withPort(c.address), Version: build.KubeletVersion(),
	})
}

// CheckJoin fails unless the node is a member of the cluster of its join token. It reports
// whether the token has a server address that the node needs. An agent may be running.
func CheckJoin(s *Settings) (newServers bool, err error) {
	token, err := pki.ParseToken(s.Join)
	if err != nil {
		return false, fmt.Errorf("--join: %w", err)
	}
	if !s.isMember() {
		return false, errors.New(`--join: this host runs a single-node cluster, and a joining node must be empty: run "troupe down --purge" first, which deletes that cluster's objects and images`)
	}
	store, err := pki.Open(filepath.Join(s.DataDir, pkiDir), nil)
	if err != nil {
		return false, err
	}
	if err := store.Belongs(token.CA); err != nil {
		return false, fmt.Errorf("--join: %w", err)
	}
	known := discovery.OpenSeeds(filepath.Join(s.DataDir, seedsFile), slog.New(slog.DiscardHandler)).Addresses()
	return len(token.Servers()) > 0 && !slices.Contains(known, token.Servers()[0]), nil // the first has created the token
}
