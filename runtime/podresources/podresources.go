// Package podresources serves kubelet's pod-resources API, from which monitoring agents learn
// which container has which devices and exclusive CPUs
// (https://kubernetes.io/docs/concepts/extend-kubernetes/compute-storage-net/device-plugins/#monitoring-device-plugin-resources).
package podresources

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	v1 "k8s.io/kubelet/pkg/apis/podresources/v1"
)

// Socket is the file name of the API's socket.
const Socket = "kubelet.sock"

// Devices reports device IDs by resource name. runtime/devices implements it.
type Devices interface {
	Assigned(sandbox, container string) map[string][]string
	Healthy() map[string][]string
}

// CPUs reports exclusive CPUs. runtime/ctrd implements it.
type CPUs interface {
	ExclusiveCPUs(sandbox string) ([]int, error)
	AssignableCPUs() ([]int, error)
}

// Server implements the API.
type Server struct {
	v1.UnimplementedPodResourcesListerServer
	Pods    func() ([]*corev1.Pod, error) // lists the pods that are bound to the node
	Devices Devices
	CPUs    CPUs
}

// Serve serves the API on a socket in dir until ctx ends.
func (s *Server) Serve(ctx context.Context, dir string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	socket := filepath.Join(dir, Socket)
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a killed agent
		return err
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	server := grpc.NewServer()
	v1.RegisterPodResourcesListerServer(server, s)
	unregister := context.AfterFunc(ctx, server.Stop)
	defer unregister()
	if err := server.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// List implements [v1.PodResourcesListerServer].
func (s *Server) List(context.Context, *v1.ListPodResourcesRequest) (*v1.ListPodResourcesResponse, error) {
	all, err := s.resources(func(*corev1.Pod) bool { return true })
	return &v1.ListPodResourcesResponse{PodResources: all}, err
}

// Get implements [v1.PodResourcesListerServer].
func (s *Server) Get(_ context.Context, r *v1.GetPodResourcesRequest) (*v1.GetPodResourcesResponse, error) {
	found, err := s.resources(func(p *corev1.Pod) bool { return p.Namespace == r.GetPodNamespace() && p.Name == r.GetPodName() })
	if err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, status.Errorf(codes.NotFound, "pod %s in namespace %s not found", r.GetPodName(), r.GetPodNamespace())
	}
	return &v1.GetPodResourcesResponse{PodResources: found[0]}, nil
}

// GetAllocatableResources implements [v1.PodResourcesListerServer]. As in Kubernetes, the
// response includes the resources that are in use.
func (s *Server) GetAllocatableResources(context.Context, *v1.AllocatableResourcesRequest) (*v1.AllocatableResourcesResponse, error) {
	cpus, err := s.CPUs.AssignableCPUs()
	return &v1.AllocatableResourcesResponse{Devices: devices(s.Devices.Healthy()), CpuIds: cpuIDs(cpus)}, err
}

// resources leaves out finished pods, and init containers other than sidecars, as kubelet does.
func (s *Server) resources(include func(*corev1.Pod) bool) (all []*v1.PodResources, err error) {
	pods, err := s.Pods()
	if err != nil {
		return nil, err
	}
	for _, p := range pods {
		if !include(p) || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			continue
		}
		cpus, err := s.CPUs.ExclusiveCPUs(string(p.UID)) // all containers of a pod share them
		if err != nil {
			return nil, err
		}
		sidecars := slices.DeleteFunc(slices.Clone(p.Spec.InitContainers), func(c corev1.Container) bool {
			return c.RestartPolicy == nil || *c.RestartPolicy != corev1.ContainerRestartPolicyAlways
		})
		r := &v1.PodResources{Name: p.Name, Namespace: p.Namespace}
		for _, c := range append(sidecars, p.Spec.Containers...) {
			r.Containers = append(r.Containers, &v1.ContainerResources{Name: c.Name, Devices: devices(s.Devices.Assigned(string(p.UID), c.Name)), CpuIds: cpuIDs(cpus)})
		}
		all = append(all, r)
	}
	return all, nil
}

func devices(ids map[string][]string) (all []*v1.ContainerDevices) {
	for _, resource := range slices.Sorted(maps.Keys(ids)) {
		all = append(all, &v1.ContainerDevices{ResourceName: resource, DeviceIds: ids[resource]})
	}
	return all
}

func cpuIDs(cpus []int) (ids []int64) {
	for _, cpu := range cpus {
		ids = append(ids, int64(cpu))
	}
	return ids
}
