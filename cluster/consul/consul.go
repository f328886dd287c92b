// Package consul discovers the nodes of a cluster through Consul. It is a protoactor
// cluster provider built on consul/api. Consul supplies addresses only and is never
// trusted for identity. The cluster keeps working while Consul is unavailable.
package consul

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/troupe-sh/troupe/cluster/membership"
	"github.com/troupe-sh/troupe/internal/redirect"
)

// Config specifies the connection to Consul and this node's registration.
type Config struct {
	Address string // of a Consul agent: host, host:port, http://…, https://… or unix://…
	// TokenFile holds an ACL token and is read for each request. If it is empty, CONSUL_HTTP_TOKEN is
	// used. Consul's variables for the namespace, the partition, basic authentication and certificate
	// verification also apply.
	TokenFile string
	// The TLS settings. The files are read for each connection, because certificates are renewed.
	CA         string // a file or a directory; empty for the host's CAs
	Cert, Key  string
	ServerName string // expected in Consul's certificate; empty for the host of Address

	Name string // of the cluster
	// Self is this node. The provider takes its Address from protoactor.
	Self membership.Member
	// TTL is how long a registration stays healthy without a refresh; 0 means [DefaultTTL]. The provider
	// refreshes it five times per TTL.
	TTL time.Duration
	// Known, if set, is the file that caches the members for a start without Consul.
	Known string
	// Client configures a connection to a member, as in [membership.Config]. A member that Consul no
	// longer lists is probed before it is removed. If Client is nil, every probe fails.
	Client func(membership.Member) *tls.Config
	Log    *slog.Logger
}

// DefaultTTL detects a dead node in two seconds. Double it on hosts that can stall a process for
// longer.
const DefaultTTL = 2 * time.Second

// deregisterAfter is how long Consul keeps an expired registration. It is Consul's minimum.
const deregisterAfter = time.Minute

// The keys of a registration's service metadata.
const (
	metaNode    = "troupe-node"
	metaMachine = "troupe-machine"
	metaCluster = "troupe-cluster"
	metaRoles   = "troupe-roles"
	metaTLS     = "troupe-tls"
	metaOutside = "troupe-outside"
	metaVersion = "troupe-version"
	metaLife    = "troupe-life"   // changes with each start of the agent
	metaFounder = "troupe-begins" // the name of a node that is bootstrapping the cluster and is not a member yet
	metaMoving  = "troupe-moving" // the TLS address of a server that waits to be accepted there
)

// agentClient is a client of one Consul agent.
type agentClient struct {
	client *api.Client
	config Config
	close  func() // closes idle connections

	registeredToken string // of the last registration; only put and refresh use it, and never concurrently
}

func newAgentClient(c Config) (a *agentClient, err error) {
	if c.Name == "" {
		return nil, errors.New("the cluster name is empty")
	}
	address := c.Address
	if !strings.Contains(address, "://") {
		if _, _, err := net.SplitHostPort(address); err != nil && address != "" {
			address = net.JoinHostPort(strings.Trim(address, "[]"), "8500")
		}
	}
	if address == "" {
		return nil, errors.New("no Consul address is configured")
	}
	c.TTL = cmp.Or(c.TTL, DefaultTTL)
	a = &agentClient{config: c}
	if _, err := a.token(); err != nil {
		return nil, err
	}
	options := api.DefaultConfig() // reads the environment
	options.Address = address
	options.Scheme = "http"
	options.TokenFile = c.TokenFile
	options.Transport.Proxy = nil // HTTP_PROXY and HTTPS_PROXY are not for cluster traffic
	if strings.HasPrefix(address, "https://") {
		if options.Transport.TLSClientConfig, err = c.tls(); err != nil {
			return nil, err
		}
		options.Transport.DialTLSContext = c.dialTLS
		redirect.GuardTransport(options.Transport)
		options.HttpClient = &http.Client{Transport: options.Transport}
	}
	if a.client, err = api.NewClient(options); err != nil {
		return nil, fmt.Errorf("invalid Consul address %q: %w", c.Address, err)
	}
	a.close = options.HttpClient.CloseIdleConnections
	return a, nil
}

// service returns the Consul service under which the cluster's nodes register.
func (a *agentClient) service() string { return "troupe-" + a.config.Name }

func (a *agentClient) id() string { return a.service() + "-" + a.config.Self.Machine }

func (a *agentClient) token() (string, error) {
	if a.config.TokenFile == "" {
		return "", nil
	}
	text, err := os.ReadFile(a.config.TokenFile)
	if err != nil {
		return "", fmt.Errorf("read the Consul token: %w", err)
	}
	return strings.TrimSpace(string(text)), nil
}

func (a *agentClient) options(ctx context.Context) (*api.QueryOptions, error) {
	token, err := a.token()
	return (&api.QueryOptions{Token: token}).WithContext(ctx), err
}

// withRequestTimeout limits a request that does not block. The timeout is short enough to detect a
// stalled Consul before any node's TTL expires.
func (a *agentClient) withRequestTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, a.config.TTL/2)
}

// register registers this node as a member. life identifies this run of the agent.
func (a *agentClient) register(ctx context.Context, self membership.Member, life string) error {
	host, port, err := splitPort(self.Address)
	if err != nil {
		return err
	}
	return a.put(ctx, &api.AgentServiceRegistration{
		ID: a.id(), Name: a.service(), Address: host, Port: port,
		Meta: map[string]string{
			metaNode: self.Node, metaMachine: self.Machine, metaCluster: self.Cluster, metaRoles: strings.Join(self.Roles, ","),
			metaTLS: self.TLS, metaOutside: self.Outside, metaVersion: self.Version, metaLife: life,
		},
		Check: &api.AgentServiceCheck{TTL: a.config.TTL.String(), Status: api.HealthPassing, DeregisterCriticalServiceAfter: deregisterAfter.String()},
	})
}

// put creates or replaces a registration and its check.
func (a *agentClient) put(ctx context.Context, r *api.AgentServiceRegistration) error {
	ctx, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	token, err := a.token()
	if err != nil {
		return err
	}
	err = a.client.Agent().ServiceRegisterOpts(r, api.ServiceRegisterOpts{ReplaceExistingChecks: true, Token: token}.WithContext(ctx))
	if err != nil {
		return a.explainDenial(fmt.Errorf("register with Consul: %w", err))
	}
	a.registeredToken = token
	return nil
}

// errUnregistered means that Consul has no registration for this node, or one that was made with another token.
var errUnregistered = errors.New("this node is not registered in Consul")

// refresh renews the TTL of this node's check.
func (a *agentClient) refresh(ctx context.Context) error {
	ctx, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	options, err := a.options(ctx)
	if err != nil {
		return err
	}
	// The Consul agent updates the catalog with the token of the registration. Once that token is deleted, a refresh
	// still succeeds, but the catalog would show this node as healthy whatever happens to it.
	if options.Token != a.registeredToken {
		return errUnregistered
	}
	err = a.client.Agent().UpdateTTLOpts(ttlCheckID(a.id()), "", api.HealthPassing, options)
	if hasStatus(err, http.StatusNotFound) {
		return errUnregistered
	}
	if err != nil {
		return a.explainDenial(fmt.Errorf("refresh the registration with Consul: %w", err))
	}
	return nil
}

// deregister removes this node from Consul. It succeeds if the node is not registered.
func (a *agentClient) deregister(ctx context.Context) error {
	ctx, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	options, err := a.options(ctx)
	if err != nil {
		return err
	}
	if err := a.client.Agent().ServiceDeregisterOpts(a.id(), options); err != nil && !hasStatus(err, http.StatusNotFound) {
		return fmt.Errorf("deregister from Consul: %w", err)
	}
	return nil
}

// listing is Consul's response to a query for a cluster's registrations.
type listing struct {
	records        []record // the members' registrations, healthy or not
	nextIndex      uint64   // the index for the next blocking query
	includesSelf   bool     // it includes this node's registration, from any run of the agent
	filteredByACLs bool     // ACLs have filtered the results
	founders       []founder
	movingServers  []string // see metaMoving
}

// read lists the registrations as soon as they are newer than index, or after wait. via selects how Consul serves
// the query: streaming is cheaper than a blocking query, but can miss a change before Consul 1.16.
func (a *agentClient) read(ctx context.Context, via backend, index uint64, wait time.Duration) (all listing, err error) {
	// Consul adds up to a sixteenth to wait, by its documentation.
	ctx, cancel := context.WithTimeout(ctx, wait+wait/16+a.config.TTL/2)
	defer cancel()
	options, err := a.options(ctx)
	if err != nil {
		return listing{}, err
	}
	options.WaitIndex, options.WaitTime = index, wait
	if via == blockingQuery {
		options.Near = "_agent" // Consul does not stream a sorted query
	}
	const anyTag, passingOnly = "", false
	entries, meta, err := a.client.Health().Service(a.service(), anyTag, passingOnly, options)
	if err != nil {
		return listing{}, a.explainDenial(fmt.Errorf("query Consul for the members of cluster %q: %w", a.config.Name, err))
	}
	all.nextIndex, all.filteredByACLs = meta.LastIndex, meta.ResultsFilteredByACLs
	for _, e := range entries {
		m := e.Service.Meta
		all.includesSelf = all.includesSelf || e.Service.ID == a.id()
		if m[metaFounder] != "" {
			all.founders = append(all.founders, founder{id: e.Service.ID, node: m[metaFounder], created: e.Service.CreateIndex})
		}
		if m[metaMoving] != "" {
			all.movingServers = append(all.movingServers, m[metaMoving])
		}
		if m[metaMachine] == "" || m[metaNode] == "" {
			continue // not registered by Troupe, or not a member yet
		}
		r := record{
			Member: membership.Member{
				Node: m[metaNode], Machine: m[metaMachine], Cluster: m[metaCluster], TLS: m[metaTLS], Outside: m[metaOutside], Version: m[metaVersion],
				Address: net.JoinHostPort(e.Service.Address, fmt.Sprint(e.Service.Port)),
			},
			Life: m[metaLife], Passing: isPassing(e),
			Created: e.Service.CreateIndex,
		}
		if m[metaRoles] != "" {
			r.Roles = strings.Split(m[metaRoles], ",")
		}
		all.records = append(all.records, r)
	}
	return all, nil
}

// explainDenial adds the required ACL rules to err if Consul denied the request.
func (a *agentClient) explainDenial(err error) error {
	if !hasStatus(err, http.StatusForbidden) {
		return err
	}
	return fmt.Errorf("%w: %w", err, a.aclError())
}

// hasStatus reports whether err is a response from Consul with that HTTP status code.
func hasStatus(err error, code int) bool {
	var status api.StatusError
	return errors.As(err, &status) && status.Code == code
}

// ErrRights means that Consul's ACLs keep this node from registering or from listing the members.
var ErrRights = errors.New("denied by Consul ACLs")

// aclError names the rules that the token needs. Consul silently omits a service whose node the token
// cannot read.
func (a *agentClient) aclError() error {
	token := "the token"
	if a.config.TokenFile != "" {
		token += " in " + a.config.TokenFile
	} else if os.Getenv(api.HTTPTokenEnvName) == "" {
		token = "the anonymous token (use --consul-token to specify a token file)"
	}
	return fmt.Errorf("%w: %s needs the rules service %q { policy = \"write\" } and node_prefix \"\" { policy = \"read\" }", ErrRights, token, a.service())
}

func splitPort(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(text)
	return host, port, err
}
