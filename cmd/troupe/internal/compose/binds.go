package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
)

// planBinds translates the project with its bind mounts as host paths or as copies. Without --copy-binds, a
// project that has copies keeps them, because they have the app's current data.
func (u *up) planBinds() (*convert.Plan, error) {
	explicit := u.copyBinds != nil
	if explicit && !*u.copyBinds && u.node == "" {
		return nil, errors.New("--copy-binds=false needs an administrator on a node of the cluster: run the command there, or omit the flag")
	}
	if u.node == "" || explicit && *u.copyBinds {
		return u.planFor("")
	}
	live, liveErr := u.planFor(u.node)
	copied, copiedErr := u.planFor("")
	copies := filter(ofKind(u.owned, kindPVC), func(claim *object) bool {
		if state := claim.GetAnnotations()[importAnnotation]; state != "" {
			return state != importOutdated
		}
		// A directory that did not exist has a PVC, but no import.
		isIn := func(plan *convert.Plan) bool { return plan != nil && indexByKey(plan.Shared)[keyOf(claim)] != nil }
		return isIn(copied) && !isIn(live) && strings.HasPrefix(claim.GetName(), "bind-")
	})
	if len(copies) > 0 && !explicit {
		return copied, copiedErr
	}
	u.outdated = copies
	return live, liveErr
}

// planFor translates the project with host paths on bindNode, or with copies if that is empty.
func (u *up) planFor(bindNode string) (*convert.Plan, error) {
	o := convert.Options{Namespace: u.namespace, Node: bindNode}
	for _, n := range u.nodes {
		for _, a := range n.Status.Addresses {
			if a.Type == corev1.NodeInternalIP && (n.Name == u.node || len(u.nodes) == 1) {
				o.NodeAddress = cmp.Or(o.NodeAddress, a.Address)
			}
		}
	}
	return newPlan(u.file, o)
}

// localNode returns the node on which this command runs, or "". The boot ID alone would also match a node in a
// container on this host. The socket alone could be forwarded, and the address could exist in another network.
func (u *up) localNode(ctx context.Context) (string, error) {
	bootID, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // only Linux has it
	sameKernel := filter(u.nodes, func(n *corev1.Node) bool {
		return len(bootID) > 0 && n.Status.NodeInfo.BootID == strings.TrimSpace(string(bootID))
	})
	if len(sameKernel) == 0 {
		return "", nil
	}
	if !u.agent.Remote() {
		version, err := u.client.Version(ctx)
		if !slices.ContainsFunc(sameKernel, func(n *corev1.Node) bool { return n.Name == version.GetNode() }) {
			return "", err
		}
		return version.Node, nil
	}
	addresses, err := net.InterfaceAddrs()
	for _, address := range addresses {
		ip, _, _ := strings.Cut(address.String(), "/")
		for _, n := range sameKernel {
			if slices.Contains(n.Status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: ip}) {
				return n.Name, nil
			}
		}
	}
	return "", err
}

// checkBindsStay fails if a run on another computer would take a service away from its host paths.
func (u *up) checkBindsStay() error {
	if u.copyBinds != nil {
		return nil
	}
	var errs []error
	for _, s := range u.plan.Services {
		live := u.existing[keyOf(s.Workload)]
		hasBinds := slices.ContainsFunc(u.file.Services[s.Name].Volumes, func(v types.ServiceVolumeConfig) bool {
			return v.Type == types.VolumeTypeBind || u.file.Volumes[v.Source].DriverOpts["device"] != ""
		})
		if live == nil || !hasBinds {
			continue
		}
		if node := pinnedNode(live); node != "" && node != u.node {
			errs = append(errs, fmt.Errorf("service %q uses files on node %s: run the command there, or add --copy-binds to use copies of this computer's files instead", s.Name, node))
		}
	}
	return errors.Join(errs...)
}
