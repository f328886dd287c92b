package netattach

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// maxRequests bounds the plugin calls for one pod.
const maxRequests = 16

// request is one element of [Annotation].
type request struct {
	Name      string   `json:"name"`
	Namespace string   `json:"namespace"`
	Interface string   `json:"interface"`
	IPs       []string `json:"ips"`
	MAC       string   `json:"mac"`
}

// interfaceName is stricter than the kernel, because plugins put the name into paths and sysctl keys.
var interfaceName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_.-]{0,14}$`)

// reservedInterfaces exist in every pod, or are names that the kernel rejects.
var reservedInterfaces = []string{"eth0", "lo", "all", "default"}

// parseRequests parses and validates the annotation's short or JSON form, and names every interface.
func parseRequests(text string) (requests []request, err error) {
	text = strings.TrimSpace(text)
	switch {
	case text == "":
	case strings.ContainsAny(text, `[{"`):
		requests, err = parseJSON(text)
	default:
		for item := range strings.SplitSeq(text, ",") {
			requests = append(requests, parseShort(strings.TrimSpace(item)))
		}
	}
	if err != nil {
		return nil, err
	}
	if len(requests) > maxRequests {
		return nil, fmt.Errorf("it lists %d networks: a pod can attach at most %d", len(requests), maxRequests)
	}
	for i := range requests {
		r := &requests[i]
		if r.Interface == "" {
			r.Interface = fmt.Sprint("net", i+1)
		}
		if err := r.validate(); err != nil {
			return nil, err
		}
		if slices.ContainsFunc(requests[:i], func(other request) bool { return other.Interface == r.Interface }) {
			return nil, fmt.Errorf("two networks have the interface %s: rename one", r.Interface)
		}
	}
	return requests, nil
}

// parseShort parses [NAMESPACE/]NAME[@INTERFACE].
func parseShort(item string) (r request) {
	r.Name, r.Interface, _ = strings.Cut(item, "@")
	if namespace, name, ok := strings.Cut(r.Name, "/"); ok {
		r.Namespace, r.Name = namespace, name
	}
	return r
}

func parseJSON(text string) (requests []request, _ error) {
	var fields []map[string]json.RawMessage
	if err := errors.Join(json.Unmarshal([]byte(text), &fields), json.Unmarshal([]byte(text), &requests)); err != nil {
		cause, _, _ := strings.Cut(err.Error(), "\n") // the first of the joined errors
		return nil, fmt.Errorf(`it is not a JSON list such as [{"name": "lan", "ips": ["192.0.2.7/24"]}]: %s`, cause)
	}
	var unsupported []string
	for _, element := range fields {
		for name := range element {
			if !slices.Contains([]string{"name", "namespace", "interface", "ips", "mac"}, name) {
				unsupported = append(unsupported, name)
			}
		}
	}
	if len(unsupported) > 0 {
		return nil, fmt.Errorf("the field %.64q is not supported: use only name, namespace, interface, ips and mac", slices.Min(unsupported))
	}
	return requests, nil
}

func (r request) validate() error {
	switch {
	case len(validation.IsDNS1123Subdomain(r.Name)) > 0:
		return fmt.Errorf("%.64q is not the name of a network: use NAME, NAMESPACE/NAME or NAME@INTERFACE", r.Name)
	case r.Namespace != "" && len(validation.IsDNS1123Label(r.Namespace)) > 0:
		return fmt.Errorf("%.64q is not the name of a namespace", r.Namespace)
	case !interfaceName.MatchString(r.Interface):
		return fmt.Errorf("%.64q is not an interface name: use up to 15 letters, digits, dots, dashes and underscores", r.Interface)
	case slices.Contains(reservedInterfaces, r.Interface):
		return fmt.Errorf("the interface name %s is reserved: use another, such as net1", r.Interface)
	}
	for _, ip := range r.IPs {
		addr, err := netip.ParseAddr(ip)
		isAddr := err == nil && addr.Zone() == ""
		_, err = netip.ParsePrefix(ip)
		isCIDR := err == nil
		if !isAddr && !isCIDR {
			return fmt.Errorf("%.64q is not an IP address such as 192.0.2.7/24", ip)
		}
	}
	mac, err := net.ParseMAC(r.MAC)
	isUnicast := err == nil && len(mac) == 6 && mac[0]&1 == 0
	if r.MAC != "" && !isUnicast {
		return fmt.Errorf("%.64q is not a unicast MAC address such as 02:00:00:00:00:07", r.MAC)
	}
	return nil
}
