package guarantees

import (
	"encoding/json"
	"fmt"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab/apps"
)

// claim names a PVC.
type claim struct{ namespace, name string }

var (
	redisClaim = claim{"default", databaseClaim}
	// claims are the PVCs whose data is checked.
	claims = []claim{redisClaim, {apps.Namespace, string(apps.Postgres)}, {apps.Namespace, string(apps.Uploads)}}
)

// volume is a row of "troupe volume ls".
type volume struct {
	Claim, Status, Volume, Node, CopyOn string
	Copied                              time.Time
}

// awaitVolumes waits until each PVC's current volume, as a server reports it, meets a condition.
func (c *cluster) awaitVolumes(at *node, what string, condition func(volume) bool) (found map[claim]volume) {
	c.t.Helper()
	c.eventually("guarantee 5: each volume "+what, func() error {
		var list struct{ Items []volume }
		out, stderr, _ := at.TryTroupe("", "volume", "ls", "-A", "-o", "json")
		if err := json.Unmarshal([]byte(out), &list); err != nil {
			return fmt.Errorf("%w: %s", err, stderr)
		}
		found = map[claim]volume{}
		for _, claim := range claims {
			pvc, err := at.api.CoreV1().PersistentVolumeClaims(claim.namespace).Get(e2e.RequestContext(c.t), claim.name, metav1.GetOptions{})
			if err != nil {
				return err
			}
			for _, v := range list.Items {
				if v.Volume == pvc.Spec.VolumeName && condition(v) {
					found[claim] = v
				}
			}
		}
		if len(found) < len(claims) {
			return fmt.Errorf("the volumes are %+v", list.Items)
		}
		return nil
	})
	return found
}

func (c *cluster) boundVolumes() map[claim]volume {
	c.t.Helper()
	return c.awaitVolumes(c.nodes[0], "is bound", func(v volume) bool { return v.Status == "Bound" })
}

// acceptFailovers allows the loss of the writes since the last known standby copy of each volume that has failed over.
func (c *cluster) acceptFailovers(volumes map[claim]volume) {
	for claim, now := range volumes {
		before := c.volumes[claim]
		if now.Volume == before.Volume && now.Node == before.Node {
			continue
		}
		c.logf("the volume of %s has failed over from %s to %s", claim.name, before.Node, now.Node)
		c.acceptLoss(claim, before.Copied)
		before.Volume, before.Node = now.Volume, now.Node
		c.volumes[claim] = before
	}
}

// acceptLoss allows the loss of a volume's writes from a time until now.
func (c *cluster) acceptLoss(claim claim, since time.Time) {
	if claim == redisClaim {
		c.database.ForgetSince(since)
	} else {
		c.ordinaryApps.AcceptLoss(apps.Claim(claim.name), since)
	}
}

func (c *cluster) hasVolume(n *node) bool {
	for _, v := range c.volumes {
		if v.Node == n.Name {
			return true
		}
	}
	return false
}
