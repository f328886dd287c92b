package netattach

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/troupe-sh/troupe/api"
)

// deviceAnnotation on a NetworkAttachmentDefinition ("definition" below) requests a device from a device plugin.
const deviceAnnotation = "k8s.v1.cni.cncf.io/resourceName"

var (
	// cniName matches the names of networks and plugins. It excludes paths.
	cniName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]*$`)
	// cniVersions are those whose results name the interfaces.
	cniVersions = []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"}
)

// Validate checks a NetworkAttachmentDefinition.
func Validate(definition *unstructured.Unstructured) (errs field.ErrorList) {
	if _, err := parseConfig(definition); err != nil {
		errs = append(errs, field.Invalid(field.NewPath("spec", "config"), field.OmitValueType{}, err.Error()))
	}
	annotations := field.NewPath("metadata", "annotations")
	for _, namespace := range sharedWith(definition) {
		if namespace != "*" && len(validation.IsDNS1123Label(namespace)) > 0 {
			errs = append(errs, field.Invalid(annotations.Key(ShareAnnotation), namespace, `must be comma-separated names of namespaces, or "*"`))
		}
	}
	if definition.GetAnnotations()[deviceAnnotation] != "" {
		errs = append(errs, field.Forbidden(annotations.Key(deviceAnnotation), "networks on the devices of a device plugin are not supported"))
	}
	return errs
}

// sharedWith returns the other namespaces whose pods can use a NetworkAttachmentDefinition.
func sharedWith(definition api.Object) []string {
	return strings.FieldsFunc(definition.GetAnnotations()[ShareAnnotation], func(r rune) bool { return r == ',' || r == ' ' })
}

func usableFromNamespace(definition api.Object, namespace string) bool {
	shared := sharedWith(definition)
	return definition.GetNamespace() == namespace || slices.Contains(shared, namespace) || slices.Contains(shared, "*")
}

// config is a definition's CNI configuration.
type config struct {
	json         string
	capabilities map[string]bool // that any of its plugins declares
	static       bool            // a plugin passes the pod's "ips" to the static IPAM
	needsIPs     bool            // that IPAM has no addresses of its own
}

type plugin struct {
	Type         string
	Capabilities map[string]bool
	IPAM         struct {
		Type      string
		Addresses json.RawMessage
	}
	Args json.RawMessage // can have addresses too
}

// checkIPs rejects the addresses of a request if the static IPAM would.
func (c config) checkIPs(r request) error {
	if c.needsIPs && len(r.IPs) == 0 {
		return fmt.Errorf(`assigns no address by itself: request one, as in [{"name": %q, "ips": ["192.0.2.7/24"]}]`, r.Name)
	}
	for _, ip := range r.IPs {
		if c.static && !strings.Contains(ip, "/") {
			return fmt.Errorf(`needs "ips" in CIDR notation: add the subnet's prefix length to %s, as in 192.0.2.7/24`, ip)
		}
	}
	return nil
}

// parseConfig validates spec.config. A configuration without a name gets that of the definition.
func parseConfig(definition *unstructured.Unstructured) (config, error) {
	text, _, _ := unstructured.NestedString(definition.Object, "spec", "config") // another type counts as empty
	if strings.TrimSpace(text) == "" {
		return config{}, errors.New("must contain a CNI configuration: files on the nodes are not read")
	}
	var fields map[string]json.RawMessage
	var list struct {
		plugin
		Name, CNIVersion string
		Plugins          []plugin
	}
	for _, into := range []any{&fields, &list} {
		if err := json.Unmarshal([]byte(text), into); err != nil {
			return config{}, fmt.Errorf("must be a CNI configuration in JSON: %w", err)
		}
	}
	_, isList := fields["plugins"]
	switch {
	case !slices.Contains(cniVersions, list.CNIVersion):
		return config{}, fmt.Errorf(`must have a "cniVersion" of %s`, strings.Join(cniVersions, ", "))
	case list.Name != "" && !cniName.MatchString(list.Name):
		return config{}, errors.New(`must have a "name" of letters, digits, dots, dashes and underscores, or none`)
	case isList && (list.Type != "" || len(list.Plugins) == 0):
		return config{}, errors.New(`must have either a "type" or a non-empty list of "plugins"`)
	case !isList:
		list.Plugins = []plugin{list.plugin}
	}
	c := config{json: text, capabilities: map[string]bool{}}
	for _, p := range list.Plugins {
		if !cniName.MatchString(p.Type) || p.IPAM.Type != "" && !cniName.MatchString(p.IPAM.Type) {
			return config{}, errors.New(`each plugin must have a "type" that is a file name in the CNI plugin directory, such as macvlan`)
		}
		if p.IPAM.Type == "static" && p.Capabilities["ips"] {
			c.static = true
			c.needsIPs = p.IPAM.Addresses == nil && p.Args == nil
		}
		for name, on := range p.Capabilities {
			c.capabilities[name] = c.capabilities[name] || on
		}
	}
	if list.Name != "" {
		return c, nil
	}
	fields["name"] = json.RawMessage(fmt.Sprintf("%q", definition.GetName())) // an object's name is plain ASCII
	named, err := json.Marshal(fields)
	c.json = string(named)
	return c, err
}
