// Package poddns connects a node's sandboxes with its DNS server. It identifies the pod that sends a query, and gives
// pods Docker's resolver address. A pod's status would not do for the former: containers start before it has their address.
package poddns

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api/dockercompat"
	"github.com/troupe-sh/troupe/netproxy/dnsredirect"
	"github.com/troupe-sh/troupe/runtime/container"
	"github.com/troupe-sh/troupe/runtime/sandbox"
)

// Config configures a [Runtime].
type Config struct {
	RunDir, DataDir string
	ClusterDNS      netip.Addr
	Pod             func(namespace, name string) *corev1.Pod // returns nil for an unknown pod
	Log             *slog.Logger
}

// Runtime is a container runtime that tracks the addresses of its sandboxes.
type Runtime struct {
	container.Runtime
	config Config

	mu        sync.RWMutex
	pods      map[netip.Addr]container.Pod
	inherited map[netip.Addr]container.Pod // the previous agent's sandboxes that may lack Docker's resolver address
}

// Wrap returns a Runtime that also knows the existing sandboxes.
func Wrap(runtime container.Runtime, c Config) (*Runtime, error) {
	pods, err := sandbox.PodsByAddress(c.RunDir, c.DataDir)
	if err != nil {
		return nil, err
	}
	return &Runtime{Runtime: runtime, config: c, pods: pods, inherited: maps.Clone(pods)}, nil
}

// PodAt returns the pod that has an address on this node, or nil.
func (r *Runtime) PodAt(address netip.Addr) *corev1.Pod {
	r.mu.RLock()
	identity, found := r.pods[address]
	r.mu.RUnlock()
	if !found {
		return nil
	}
	return r.findPod(identity)
}

func (r *Runtime) findPod(identity container.Pod) *corev1.Pod {
	if pod := r.config.Pod(identity.Namespace, identity.Name); pod != nil && string(pod.UID) == identity.UID {
		return pod
	}
	return nil
}

// RunSandbox implements [container.Runtime].
func (r *Runtime) RunSandbox(ctx context.Context, spec container.SandboxSpec) (container.Sandbox, error) {
	created, err := r.Runtime.RunSandbox(ctx, spec)
	if err != nil || spec.HostNetwork {
		return created, err
	}
	r.mu.Lock()
	r.forget(spec.ID)
	r.pods[created.Addr] = spec.Pod
	r.mu.Unlock()
	return created, r.addDockerResolver(created, spec.Annotations)
}

// RemoveSandbox implements [container.Runtime].
func (r *Runtime) RemoveSandbox(ctx context.Context, id string) error {
	r.mu.Lock()
	r.forget(id)
	r.mu.Unlock()
	return r.Runtime.RemoveSandbox(ctx, id)
}

// forget drops a sandbox's address. The caller holds r.mu.
func (r *Runtime) forget(id string) {
	maps.DeleteFunc(r.pods, func(_ netip.Addr, pod container.Pod) bool { return pod.UID == id })
}

// Sandboxes implements [container.Runtime]. It completes the sandboxes of an agent that was older or was interrupted,
// because their pod workers do not call RunSandbox again.
func (r *Runtime) Sandboxes(ctx context.Context) ([]container.Sandbox, error) {
	all, err := r.Runtime.Sandboxes(ctx)
	for _, found := range all {
		if !found.Ready {
			continue
		}
		pod := r.takeInherited(found.Addr)
		if pod == nil {
			continue
		}
		if err := r.addDockerResolver(found, pod.Annotations); err != nil {
			r.config.Log.Warn("a pod may get no DNS responses from 127.0.0.11", "sandbox", found.ID, "error", err)
		}
	}
	return all, err
}

// takeInherited returns, only once, the pod of the previous agent's sandbox with an address. Otherwise it returns nil.
func (r *Runtime) takeInherited(address netip.Addr) *corev1.Pod {
	r.mu.Lock()
	defer r.mu.Unlock()
	identity, found := r.inherited[address]
	if !found {
		return nil
	}
	pod := r.findPod(identity)
	if pod != nil { // the replica may still be loading
		delete(r.inherited, address)
	}
	return pod
}

func (r *Runtime) addDockerResolver(s container.Sandbox, annotations map[string]string) error {
	if annotations[dockercompat.ResolverAnnotation] != "true" {
		return nil
	}
	return dnsredirect.Install(sandbox.NetworkNamespace(r.config.RunDir, s.ID), s.Addr, r.config.ClusterDNS)
}
