package lab

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// ClusterName is that of every lab's cluster.
const ClusterName = "lab"

// Cluster is several hosts that are one cluster.
type Cluster struct {
	t          TB
	Net        *Switch
	Consul     *Consul     // nil: nodes find each other without one
	Containerd *Containerd // that its machines share; nil: each runs its own
	Hosts      []*Host     // m1, m2, …
	Settings   string      // [Options.Settings] of the hosts that are created from now on
	flags      []string
}

// StartCluster brings up a cluster: servers first, then machines that are none.
// All agents have the flags.
func StartCluster(t TB, servers, others int, flags ...string) *Cluster {
	t.Helper()
	c := NewCluster(t, flags...)
	c.Start(servers, others)
	return c
}

// Start brings up the machines of a cluster that has none yet.
func (c *Cluster) Start(servers, others int) {
	t := c.t
	t.Helper()
	for i := range servers + others {
		role := "server"
		if i >= servers {
			role = "node"
		}
		h := c.Host(fmt.Sprintf("m%d", i+1))
		if i > 0 {
			c.Invite(h, role)
		}
		h.Up()
		c.Hosts = append(c.Hosts, h)
		if i > 0 && i < servers { // "up --join" has waited for that
			if m := MembersOf(t, h); m.votes() != i+1 {
				t.Fatalf("%s is up, and not all servers vote: %+v", h.Name, m)
			}
		}
	}
	if servers > 1 {
		Eventually(t, patience, "all servers vote", func() error { return c.Voters(c.Hosts[0], servers) })
	}
}

// NewCluster is one without hosts yet: a switch, Consul and containerd. All agents
// have the flags.
func NewCluster(t TB, flags ...string) *Cluster {
	t.Helper()
	return NewClusterWithoutConsul(t, flags...).WithConsul()
}

// WithConsul starts a Consul server for the hosts that are created from now on, and returns c.
func (c *Cluster) WithConsul() *Cluster {
	c.t.Helper()
	c.Consul = c.Net.StartConsul()
	return c
}

// NewClusterWithoutConsul is [NewCluster] for nodes that join with a token alone. Its first
// host starts as a single node.
func NewClusterWithoutConsul(t TB, flags ...string) *Cluster {
	t.Helper()
	Admit(t, 2)
	return &Cluster{t: t, Net: NewSwitch(t), Containerd: StartContainerd(t), flags: flags}
}

// For is the cluster for another test, a part of the one that made it.
func (c *Cluster) For(t TB) *Cluster {
	part := *c
	part.t, part.Hosts = t, nil
	for _, h := range c.Hosts {
		part.Hosts = append(part.Hosts, h.For(t))
	}
	return &part
}

// Host is one on the cluster's switch that is not up yet, and would begin the
// cluster.
func (c *Cluster) Host(name string) *Host {
	c.t.Helper()
	h := NewHost(c.t, Options{Name: name, Switch: c.Net, Containerd: c.Containerd, Hostname: c.Containerd == nil, Settings: c.Settings})
	if c.Consul != nil {
		h.Options.Flags = []string{"--cluster", ClusterName, "--consul", c.Consul.Address}
	}
	h.Options.Flags = slices.Concat(h.Options.Flags, []string{"--advertise", h.Addr.String()}, c.flags)
	return h
}

// Invite gives a host a token of the first one.
func (c *Cluster) Invite(h *Host, role string) {
	c.t.Helper()
	h.Options.Flags = append(h.Options.Flags, "--join", strings.TrimSpace(c.Hosts[0].Troupe("token", "create", "--role", role)))
}

// Members are a cluster's machines as one of its servers says.
type Members struct {
	Cluster, Leader string
	Members         []struct {
		Node, State, Journal, Address, Lag string
		Roles                              []string
	}
}

func (m Members) votes() (n int) {
	for _, member := range m.Members {
		if member.Journal == "voter" {
			n++
		}
	}
	return n
}

// MembersOf asks a host; the zero Members if it does not say.
func MembersOf(t TB, h *Host) Members {
	t.Helper()
	out, said, code := h.TryTroupe("", "members", "-o", "json")
	if code != 0 {
		return Members{}
	}
	var list struct{ Items []Members }
	if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Items) != 1 {
		t.Fatalf("members of %s: %v: %s%s", h.Name, err, out, said)
	}
	return list.Items[0]
}

// Voters is nil once so many servers vote and all machines are Ready.
func (c *Cluster) Voters(at *Host, want int) error {
	m := MembersOf(c.t, at)
	for _, member := range m.Members {
		if member.State != "Ready" {
			return fmt.Errorf("%+v", member)
		}
	}
	votes := m.votes()
	if votes != want || m.Leader == "" {
		return fmt.Errorf("%d voters of %d: %+v", votes, want, m)
	}
	return nil
}

// Leader is the host that leads.
func (c *Cluster) Leader(at *Host) *Host {
	c.t.Helper()
	var leader *Host
	Eventually(c.t, patience, "somebody leads", func() error {
		name := MembersOf(c.t, at).Leader
		i := slices.IndexFunc(c.Hosts, func(h *Host) bool { return h.Name == name })
		if i < 0 {
			return errors.New("nobody does, or who does is no host: " + name)
		}
		leader = c.Hosts[i]
		return nil
	})
	return leader
}
