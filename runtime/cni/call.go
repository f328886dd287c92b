package cni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containernetworking/cni/libcni"
)

// caller runs the CNI commands ADD and DEL for one attempt to attach a sandbox to its networks.
type caller struct {
	attempt *attempt
	cni     *libcni.CNIConfig
}

// caller returns the caller for an attempt. It finds plugins in the configured directories first, then in those
// that were configured at the time of ADD.
func (r *record) caller(a *attempt) caller {
	c := r.plugins.config
	dirs := slices.Clone(c.BinDirs)
	for _, dir := range a.BinDirs {
		if !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	runner := &executor{timeout: cmp.Or(c.Timeout, a.Timeout), lock: r.lock}
	return caller{attempt: a, cni: libcni.NewCNIConfigWithCacheDir(dirs, r.plugins.dir(r.id), runner)}
}

// arguments returns the CNI runtime arguments, which match those that containerd's CRI plugin passes.
func (c caller) arguments(n Network) *libcni.RuntimeConf {
	a := c.attempt
	conf := &libcni.RuntimeConf{
		ContainerID: a.ContainerID, IfName: n.Interface, CapabilityArgs: n.Capabilities,
		Args: [][2]string{
			{"IgnoreUnknown", "1"},
			{"K8S_POD_NAMESPACE", a.Pod.Namespace},
			{"K8S_POD_NAME", a.Pod.Name},
			{"K8S_POD_INFRA_CONTAINER_ID", a.ContainerID},
			{"K8S_POD_UID", a.Pod.UID},
		},
	}
	if isNamespace(a.Netns) { // after a reboot DEL has no namespace
		conf.NetNS = a.Netns
	}
	return conf
}

func (c caller) add(ctx context.Context, n Network) (_ Result, err error) {
	defer recoverInvalidResult(&err)
	list, err := n.List.decode()
	if err != nil {
		return Result{}, err
	}
	raw, err := c.cni.AddNetworkList(ctx, list, c.arguments(n))
	if err != nil {
		return Result{}, err
	}
	return parseResult(raw, n.Interface)
}

// delete calls DEL for the attempt's networks in reverse order, and removes those for which it succeeds.
func (c caller) delete(ctx context.Context) (errs error) {
	var failed []Network
	for _, n := range slices.Backward(c.attempt.Networks) {
		if err := c.deleteNetwork(ctx, n); err != nil {
			failed = slices.Insert(failed, 0, n) // keeps the original order
			errs = errors.Join(errs, fmt.Errorf("network %s: %w", n.Name, err))
		}
	}
	c.attempt.Networks = failed
	return errs
}

// deleteNetwork stops at the first plugin that fails, as the specification requires, if ADD succeeded.
// Otherwise it calls every plugin: the one that failed ADD must not keep the others from releasing an address.
func (c caller) deleteNetwork(ctx context.Context, n Network) (err error) {
	defer recoverInvalidResult(&err)
	list, err := n.List.decode()
	if err != nil {
		return err
	}
	if c.attempt.Complete {
		return c.cni.DelNetworkList(ctx, list, c.arguments(n))
	}
	for _, plugin := range slices.Backward(list.Plugins) {
		single := *list
		single.Plugins = []*libcni.PluginConfig{plugin}
		err = cmp.Or(err, c.cni.DelNetworkList(ctx, &single, c.arguments(n)))
	}
	return err
}

// recoverInvalidResult turns a panic into an error. libcni's conversions between versions assume
// that a result is well-formed.
func recoverInvalidResult(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("a plugin returned an invalid result: %v", cause)
	}
}
