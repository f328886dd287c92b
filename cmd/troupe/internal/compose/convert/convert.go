// Package convert translates a Compose project into Kubernetes objects that behave as the project does in Docker.
// It contacts no cluster, and reads files only through [Files]. The same input gives the same [Plan].
//
// keys.go classifies every key of the Compose specification. Most other files translate one group of keys.
package convert

import (
	"cmp"
	"io/fs"
	"maps"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

// Options describe where a project will run.
type Options struct {
	// Namespace defaults to the [Name] of the project.
	Namespace string
	// Node is the node that has the project's directory. Bind mounts are host paths there. Without it, they are copied.
	Node string
	// NodeAddress, if known, replaces "host-gateway" in extra_hosts.
	NodeAddress string
	// Homes takes the place of Node and NodeAddress for some of an existing service's settings. Its keys are workloads' names.
	Homes map[string]Home
	// Protections apply to the existing PVCs, by name, where the files set no value.
	Protections map[string]Protection
	Files       Files
}

// Home keeps a service from being replaced only because the command runs elsewhere. Either field can be empty.
type Home struct {
	Node    string // that it prefers for its loopback ports; without one, published ports get none
	Address string // that replaces "host-gateway"
}

// Files reads the sources of bind mounts, configs and secrets, by absolute path.
type Files interface {
	Stat(path string) (fs.FileInfo, error)
	ReadFile(path string) ([]byte, error)
}

// converter is the state of one translation.
type converter struct {
	project *project.Project
	options Options
	plan    Plan
	errors  Findings
	storage settings          // the top-level x-troupe
	pvcs    map[string]*pvc   // by name
	owners  map[string]string // the subject that uses each object name and published port

	clusterIPs sets.Set[string] // the services so far whose names resolve to a cluster IP
}

// service is the state of one service's translation.
type service struct {
	*converter
	reporter
	config    types.ServiceConfig
	name      string // of its workload, container and Service
	home      Home
	extension settings
	pod       corev1.PodTemplateSpec
	container *corev1.Container // in pod
	files     map[string][]byte // the data of its Secret for mounted files
	pvcNames  sets.Set[string]  // the project's PVCs that it mounts
	published []corev1.ServicePort
	pinned    bool // it needs a path or an address of Options.Node
	exclusive bool // an old and a new pod must not overlap
	result    Service
}

// Convert translates the project's enabled services. Its error is of type [Findings], and lists all problems.
func Convert(p *project.Project, o Options) (*Plan, error) {
	c := &converter{project: p, options: o, pvcs: map[string]*pvc{}, owners: map[string]string{}, clusterIPs: sets.New[string]()}
	c.plan = Plan{Project: ProjectID(p.Name), Namespace: cmp.Or(o.Namespace, Name(p.Name))}
	for _, warning := range p.Warnings {
		c.about("", "").warnf("", "%s", warning)
	}
	c.checkKeys()
	c.storage = readSettings(c.about("", ""), p.Extensions, storageKeys)
	c.plan.BackupSchedule = c.storage.storage[backupKey]
	var services []*service
	for _, name := range startOrder(p.Services) {
		services = append(services, c.translate(p.Services[name]))
	}
	c.addPVCs()
	placeServices(services)
	for _, s := range services {
		s.addWorkload()
		c.plan.Services = append(c.plan.Services, s.result)
	}
	if len(c.errors) > 0 {
		return nil, c.errors
	}
	return &c.plan, nil
}

// translate does everything for a service that does not depend on the other services' volumes.
func (c *converter) translate(config types.ServiceConfig) *service {
	s := &service{
		converter: c,
		reporter:  c.about("service", config.Name),
		config:    config,
		name:      Name(config.Name),
		home:      Home{Node: c.options.Node, Address: c.options.NodeAddress},
		files:     map[string][]byte{},
		pvcNames:  sets.New[string](),
		result:    Service{Name: config.Name},
	}
	if home, exists := c.options.Homes[s.name]; exists {
		s.home = home
	}
	s.extension = readSettings(s.reporter, config.Extensions, serviceKeys)
	s.initPod()
	s.setDependencies()
	s.setImage()
	s.setProcess()
	s.setEnvironment()
	s.setHealthcheck()
	s.setSecurity()
	s.setResources()
	s.setMounts()
	s.setFiles()
	s.setResolver()
	s.setUpdateOrder()
	s.publishPorts()
	s.addNameService()
	s.joinNetworks()
	s.addIngress()
	return s
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func appendNew[S ~[]E, E comparable](list S, item E) S {
	if slices.Contains(list, item) {
		return list
	}
	return append(list, item)
}
