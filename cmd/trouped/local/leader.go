package local

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/actors"
	"github.com/troupe-sh/troupe/actors/between/link"
	"github.com/troupe-sh/troupe/api"
)

// keeping says which node keeps a server of the journal.
type keeping struct{ id, node string }

// leader is the node that leads; "" if it is not known.
func (c *cluster) leader() string {
	if !c.begun.Load() {
		return ""
	}
	if c.raft == nil {
		return c.nodeAt(c.remote.Status().Leader)
	}
	id, _ := c.raft.Leader()
	if last := c.keeps.Load(); last != nil && last.id == id { // asked for each message, and a server stays where it is
		return last.node
	}
	node := c.nodeOf(id)
	if node != "" {
		c.keeps.Store(&keeping{id, node})
	}
	return node
}

// nodeOf is the node that keeps that server of the journal.
func (c *cluster) nodeOf(id string) string {
	switch {
	case id == "":
		return ""
	case id == c.raft.ID():
		return c.process.settings.Name
	}
	for _, r := range c.raft.Hub().List("nodes", "") {
		if o, err := r.Object(); err == nil && o.(*corev1.Node).Annotations[api.JournalAnnotation] == id {
			return r.Key.Name
		}
	}
	for _, m := range c.members.Members() {
		if m.Machine == id { // a replica that is behind knows no nodes yet
			return m.Node
		}
	}
	return ""
}

// led hears who leads. Who led before may be frozen or cut off: it is not waited
// for.
func (c *cluster) led() func(id, address string) {
	last := ""
	return func(id, _ string) {
		node := c.nodeOf(id)
		if node == "" {
			return
		}
		if last != "" && last != node {
			c.lost(last)
		}
		last = node
	}
}

// lost says that a node will not answer what it was asked.
func (c *cluster) lost(node string) {
	c.process.system.Root.Send(c.process.system.NewLocalPID(actors.LinkPath), link.Lost{Node: node})
}
