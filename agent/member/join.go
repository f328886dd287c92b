package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/agent/datadir"
	"github.com/troupe-sh/troupe/agent/lifecycle"
	"github.com/troupe-sh/troupe/cluster/consul"
	"github.com/troupe-sh/troupe/cluster/join"
	"github.com/troupe-sh/troupe/cluster/journal/seal"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/atomicfile"
	"github.com/troupe-sh/troupe/internal/build"
	"github.com/troupe-sh/troupe/messages"
	"github.com/troupe-sh/troupe/runtime/host"
)

const (
	joinTimeout = time.Minute
	joinRetry   = time.Second
)

// openStore opens this node's key and certificate. A single node that creates a cluster keeps its own.
func (c *Cluster) openStore(ctx context.Context) (err error) {
	config := c.settings
	dir := filepath.Join(config.DataDir, datadir.PKIDir)
	own := pki.Inspect(dir)
	foundsCluster := config.Join == "" && !own.Issued && !own.HasCAKey
	if foundsCluster && pki.Inspect(filepath.Join(config.DataDir, datadir.SingleNodeDir)).Issued {
		if err := c.promote(ctx); err != nil {
			return err
		}
	}
	if c.store, err = pki.Open(dir, nil); err != nil {
		return err
	}
	c.store.AddSANs(config.ExtraSANs()...)
	return nil
}

// ensureCertificate joins the cluster with the given token or creates one, unless the node is a member already.
func (c *Cluster) ensureCertificate(ctx context.Context) error {
	config := c.settings
	switch {
	case c.store.Joined():
		if config.Join != "" {
			token, err := pki.ParseToken(config.Join)
			if err != nil {
				return fmt.Errorf("--join: %w", err)
			}
			if err := c.store.Belongs(token.CA); err != nil {
				return fmt.Errorf("--join: %w", err)
			}
			if err := c.seeds.Add(token.Servers()); err != nil {
				return err
			}
			c.log.Info("this node has already joined: the token was not used, except for its server addresses", "cluster", c.store.Cluster().Name)
		}
	case config.Join != "":
		if err := c.join(ctx); err != nil {
			return err
		}
	default:
		return c.createCluster(ctx)
	}
	if !c.IsServer() {
		return nil
	}
	err := c.openSealer()
	if err != nil {
		return err
	}
	ca, err := c.store.OpenCA(c.sealer)
	if err != nil {
		return err
	}
	return c.store.IssueOwn(ca, c.address) // even an expired server can start without the others
}

func (c *Cluster) createCluster(ctx context.Context) error {
	config := c.settings
	if err := c.checkNameUnused(ctx); err != nil {
		return err
	}
	if err := c.openSealer(); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(config.DataDir, datadir.PKIDir, datadir.FounderFile), nil, 0o600); err != nil {
		return err
	}
	ca, err := c.store.Found(c.sealer, pki.Cluster{Name: cmp.Or(config.Cluster, config.Name), Pods: config.Pods, Services: config.Services.Prefix, Domain: config.ClusterDomain, Network: config.Network}, config.Name, c.address)
	if err != nil {
		return err
	}
	c.log.Info("created a new cluster with this node as its first server", "cluster", c.store.Cluster().Name, "id", ca.Cluster())
	return nil
}

// isFounder reports whether this node created the cluster instead of joining it.
func (c *Cluster) isFounder() bool {
	_, err := os.Stat(filepath.Join(c.settings.DataDir, datadir.PKIDir, datadir.FounderFile))
	return !errors.Is(err, os.ErrNotExist)
}

// join exchanges the join token for a certificate.
func (c *Cluster) join(ctx context.Context) error {
	config := c.settings
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	token, err := pki.ParseToken(config.Join)
	if err != nil {
		return fmt.Errorf("--join: %w", err)
	}
	// A node with a journal has encryption keys that differ from the cluster's, which would be noticed only
	// after the token is spent. Keys without a journal can be left from an interrupted join.
	journalDir := filepath.Join(config.DataDir, datadir.JournalDir)
	_, err = os.Stat(journalDir)
	hasJournal := !errors.Is(err, os.ErrNotExist)
	if token.Role.IsServer() && hasJournal {
		return fmt.Errorf("--join: %s exists, so this node has data of its own, and a joining server must be empty: join as a worker node or with another --data-dir, which keeps that data, or delete its objects and images with \"troupe down --purge\"", journalDir)
	}
	if config.Consul == "" && len(token.Servers()) == 0 {
		return lifecycle.RefusedError{Err: errors.New("--join: the token has no server addresses: create a new one with \"troupe token create\", or add --cluster and --consul")}
	}
	if err := c.seeds.Add(token.Servers()); err != nil {
		return err
	}
	for {
		err := c.tryToJoin(ctx, token)
		if err == nil {
			c.log.Info("joined the cluster", "cluster", c.store.Cluster().Name, "role", token.Role)
			return nil
		}
		if errors.Is(err, join.ErrRefused) || errors.Is(err, join.ErrHost) || consul.IsMisconfigured(err) {
			return err
		}
		c.log.Warn("cannot join the cluster yet; retrying", "error", err)
		select {
		case <-time.After(joinRetry):
		case <-ctx.Done():
			return fmt.Errorf("could not join the cluster within %s: %w; check that a server is running and that this host can reach its port; "+
				"a server behind NAT needs --wireguard, its public address in --advertise, and then a new token", joinTimeout, err)
		}
	}
}

func (c *Cluster) tryToJoin(ctx context.Context, token pki.Token) error {
	config := c.settings
	servers, err := c.joinServers(ctx, token)
	if err != nil {
		return err
	}
	node := config.NewNode()
	var taints []*messages.Taint
	for _, t := range node.Spec.Taints {
		taints = append(taints, &messages.Taint{Key: t.Key, Value: t.Value, Effect: string(t.Effect)})
	}
	err = join.Join(ctx, join.Options{
		Store: c.store, SealPath: filepath.Join(config.DataDir, datadir.SealKey), Token: config.Join, Servers: servers, Node: config.Name,
		Locate: c.adoptSourceAddress, Mesh: c.mesh, RequireMesh: config.WireGuard.Enabled,
		Address: config.WithPort(c.address), Version: build.KubeletVersion(), Labels: node.Labels, Taints: taints, ProviderID: node.Spec.ProviderID,
		Requires: func(features []string) { c.requiredAtJoin = features },
	})
	if err == nil {
		return nil
	}
	local, _ := host.Addresses() // without them, the advice is only less specific
	return adviseOnServerAddresses(err, servers, local)
}

// readvertise is the remedy for a server that has selected the wrong one of its interfaces.
const readvertise = `on the server, run "troupe up --detach --advertise ADDRESS" with an address that this host can reach, and create a new token`

// adviseOnServerAddresses adds the likely cause to the error of a join through servers. local are this host's
// addresses. Virtual machines often have the same address on a NAT interface, so the node has dialed itself.
func adviseOnServerAddresses(err error, servers []string, local []host.Network) error {
	if errors.Is(err, join.ErrRefused) || errors.Is(err, join.ErrHost) {
		return err
	}
	isRemote := func(server string) bool {
		at, _ := netip.ParseAddrPort(server)
		return !slices.ContainsFunc(local, func(n host.Network) bool { return n.Prefix.Addr() == at.Addr() })
	}
	if !slices.ContainsFunc(servers, isRemote) {
		return fmt.Errorf("%w, because it has the same IP address as the server (%s): %s", join.ErrHost, strings.Join(servers, ", "), readvertise)
	}
	return fmt.Errorf("%w; if that is the wrong one of the server's addresses: %s", err, readvertise)
}

// RequiredAtJoin returns the features that the cluster required when this agent joined it. It returns nil if an
// earlier agent joined. c can be nil.
func (c *Cluster) RequiredAtJoin() []string {
	if c == nil {
		return nil
	}
	return c.requiredAtJoin
}

// promote makes a single node's CA the CA of a new cluster. After a crash it can run again.
func (c *Cluster) promote(ctx context.Context) (err error) {
	config := c.settings
	from, to := filepath.Join(config.DataDir, datadir.SingleNodeDir), filepath.Join(config.DataDir, datadir.PKIDir)
	if c.store, err = pki.Open(from, nil); err != nil {
		return err
	}
	if err := c.checkNameUnused(ctx); err != nil {
		return err
	}
	if err := c.openSealer(); err != nil {
		return err
	}
	ca, err := c.store.OpenCA(c.sealer)
	if err != nil {
		return err
	}
	cluster := pki.Cluster{Name: cmp.Or(config.Cluster, config.Name), Pods: config.Pods, Services: config.Services.Prefix, Domain: config.ClusterDomain, Network: config.Network}
	if err := c.store.Recertify(ca, cluster, config.Name); err != nil {
		return err
	}
	if err := atomicfile.WriteSync(filepath.Join(from, datadir.FounderFile), nil, 0o600); err != nil {
		return err
	}
	if err := os.RemoveAll(to); err != nil { // it holds a key that nothing has certified
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	c.log.Info("this node is now the first server of a multi-node cluster", "cluster", cluster.Name, "id", ca.Cluster())
	return atomicfile.SyncDir(config.DataDir)
}

// openSealer loads the keys for encryption at rest, or creates them on a new node. datadir.Prepare has
// already refused a node that lost them.
func (c *Cluster) openSealer() (err error) {
	if c.sealer == nil {
		c.sealer, err = seal.Load(filepath.Join(c.settings.DataDir, datadir.SealKey))
	}
	return err
}
