package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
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
	// A restored copy has no labels. It must cause an error, not a silent return to the host's older files.
	claims := filter(ofKind(slices.Collect(maps.Values(u.existing)), kindPVC), func(claim *object) bool {
		return u.owns(claim) || len(claim.GetLabels()) == 0
	})
	copies := filter(claims, func(claim *object) bool {
		if isChosen(claim) {
			return false
		}
		if state := claim.GetAnnotations()[importAnnotation]; state != "" {
			return state != importOutdated
		}
		// A directory that did not exist has a PVC, but no import.
		isIn := func(plan *convert.Plan) bool { return plan != nil && indexByKey(plan.Shared)[keyOf(claim)] != nil }
		return isIn(copied) && !isIn(live) && strings.HasPrefix(claim.GetName(), "bind-")
	})
	hasCopies := len(copies) > 0 || u.keepsCopiedFiles(live, copied)
	if hasCopies && !explicit {
		return copied, copiedErr
	}
	if liveErr != nil {
		return nil, liveErr
	}
	abandoned := filter(claims, func(claim *object) bool { return u.returnsToDirectory(live, claim) })
	if len(abandoned) > 0 && !explicit {
		return nil, fmt.Errorf(`%s has the app's current data, but the services would return to the older files in %s: `+
			`list that mount in x-troupe.copy_binds again, or run "troupe compose up --copy-binds=false" to use the older files`,
			keyOf(abandoned[0]), u.copiedDirectory(abandoned[0]))
	}
	planned := indexByKey(live.Shared)
	u.outdated = filter(append(copies, abandoned...), func(claim *object) bool { return u.owns(claim) && planned[keyOf(claim)] == nil })
	return live, nil
}

// isChosen reports whether a PVC replaces a mount in x-troupe.copy_binds.
func isChosen(claim *object) bool { return claim.GetAnnotations()[convert.ChosenAnnotation] != "" }

// returnsToDirectory reports whether plan mounts a directory whose newer files are in a chosen PVC.
func (u *up) returnsToDirectory(plan *convert.Plan, claim *object) bool {
	return isChosen(claim) && u.supersedesDirectory(claim) && slices.ContainsFunc(plan.Services, func(s convert.Service) bool {
		return mountsDirectory(templateOf(s.Workload).Spec, u.copiedDirectory(claim))
	})
}

// supersedesDirectory reports whether the app's current data is in a PVC, and not in the directory that it copies.
func (u *up) supersedesDirectory(claim *object) bool {
	return u.copiedDirectory(claim) != "" && !awaitsImport(claim) && claim.GetAnnotations()[importAnnotation] != importOutdated
}

// keepsCopiedFiles reports whether the project's bind mounts are all files, and its workloads have copies of them.
// Its services may have left this node. live and copied are the two translations, or nil.
func (u *up) keepsCopiedFiles(live, copied *convert.Plan) bool {
	if live == nil || copied == nil {
		return false
	}
	hasDirectories := slices.ContainsFunc(copied.Shared, func(o *object) bool { return u.copiedDirectory(o) != "" })
	isPinned := slices.ContainsFunc(u.owned, func(o *object) bool { return pinnedNode(o) != "" })
	if hasDirectories || isPinned {
		return false
	}
	for _, s := range live.Services {
		existing := u.existing[keyOf(s.Workload)]
		if existing == nil {
			continue
		}
		current := sourcesByMountPath(existing)
		for at, planned := range sourcesByMountPath(s.Workload) {
			if planned.HostPath != nil && current[at].Secret != nil {
				return true
			}
		}
	}
	return false
}

func sourcesByMountPath(workload *object) map[string]corev1.VolumeSource {
	pod := templateOf(workload).Spec
	sources := map[string]corev1.VolumeSource{}
	for _, mount := range pod.Containers[0].VolumeMounts {
		for _, volume := range pod.Volumes {
			if volume.Name == mount.Name {
				sources[mount.MountPath] = volume.VolumeSource
			}
		}
	}
	return sources
}

// planFor translates the project with host paths on bindNode, or with copies if that is empty.
func (u *up) planFor(bindNode string) (*convert.Plan, error) {
	o := convert.Options{Namespace: u.namespace, Node: bindNode, Protections: u.protections()}
	for _, n := range u.nodes {
		for _, a := range n.Status.Addresses {
			if a.Type == corev1.NodeInternalIP && (n.Name == u.node || len(u.nodes) == 1) {
				o.NodeAddress = cmp.Or(o.NodeAddress, a.Address)
			}
		}
	}
	if u.copyBinds == nil { // the flag attaches the services to this node, or detaches them
		o.Homes = u.homes(o)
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

// checkBindsStay fails if a run on another computer would take a service away from its host paths or its address.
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
		if live == nil {
			continue
		}
		node := pinnedNode(live)
		nodeIsGone := len(u.nodes) > 0 && !slices.ContainsFunc(u.nodes, func(n *corev1.Node) bool { return n.Name == node })
		switch {
		case node == "" || node == u.node:
		case hasBinds && nodeIsGone:
			errs = append(errs, fmt.Errorf(`service %q used files on node %s, which has been deleted: run "troupe volume restore --missing"; without a backup, put the files on this host, run "%s %s", and repeat the command`,
				s.Name, node, u.downCommand(), s.Name))
		case hasBinds:
			errs = append(errs, fmt.Errorf("service %q uses files on node %s: run the command there, or add --copy-binds to use copies of this computer's files instead", s.Name, node))
		case u.node != "" && !nodeIsGone && sharesNodeAddress(live, s.Workload):
			errs = append(errs, fmt.Errorf("service %q publishes a port at an address of node %s: run the command there", s.Name, node))
		}
	}
	return errors.Join(errs...)
}

// sharesNodeAddress reports whether two versions of a workload publish a port at the same address of one node.
func sharesNodeAddress(a, b *object) bool {
	others := podPorts(templateOf(b).Spec, "", "")
	return slices.ContainsFunc(podPorts(templateOf(a).Spec, "", ""), func(p hostPort) bool {
		return p.address.IsValid() && !p.address.IsLoopback() && slices.Contains(others, p)
	})
}

// checkCopiesStay fails if a copied directory would change its PVC, because an outer mount was added or removed. It
// compares PVCs, which also exist after "down".
func (u *up) checkCopiesStay() error {
	var errs []error
	for _, planned := range ofKind(u.plan.Shared, kindPVC) {
		for _, old := range ofKind(u.owned, kindPVC) {
			from, to := u.copiedDirectory(old), u.copiedDirectory(planned)
			nested := to != "" && (strings.HasPrefix(from, to+"/") || strings.HasPrefix(to, from+"/"))
			if nested && u.supersedesDirectory(old) {
				errs = append(errs, fmt.Errorf(`%s has the app's data for %s, but the changed bind mounts would use %s for %s: undo the change, `+
					`or save the data with "troupe volume export" and run "troupe -n %s annotate %[1]s %[6]s-"`,
					keyOf(old), from, keyOf(planned), to, u.namespace, convert.DirectoryAnnotation))
			}
		}
	}
	return errors.Join(errs...)
}

// copiedDirectory returns the absolute path, with slashes, of the directory that a PVC replaces, or "".
func (u *up) copiedDirectory(claim *object) string {
	directory := claim.GetAnnotations()[convert.DirectoryAnnotation]
	if directory == "" || filepath.IsAbs(directory) || strings.HasPrefix(directory, "/") {
		return directory
	}
	return filepath.ToSlash(filepath.Join(u.file.WorkingDir, directory))
}
