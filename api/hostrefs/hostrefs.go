// Package hostrefs finds the network addresses in a pod's environment and command lines.
package hostrefs

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/troupe-sh/troupe/api"
)

const (
	maxRefs = 16 // of one pod
	// minPort tells HOST:PORT from IMAGE:TAG, such as redis:7.
	minPort = 50
)

// Ref is an address that a pod is configured with.
type Ref struct {
	Host  string
	Port  int    // 0 if none is given or implied
	Where string // "its variable DB_URL" or "its command"
}

// InSpec returns the addresses in literal variables and arguments: URLs, HOST:PORT, and the values
// of variables whose names end in HOST.
func InSpec(spec *corev1.PodSpec) (refs []Ref) {
	add := func(host string, port int, where string) {
		host = strings.ToLower(host)
		duplicate := slices.ContainsFunc(refs, func(r Ref) bool { return r.Host == host && r.Port == port })
		if duplicate || len(refs) >= maxRefs {
			return
		}
		startsWithLetter := host != "" && host[0] >= 'a' // excludes IPv4 addresses
		if startsWithLetter && host != "localhost" && len(validation.IsDNS1123Subdomain(host)) == 0 {
			refs = append(refs, Ref{host, port, where})
		}
	}
	scan := func(text, where string) {
		for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return strings.ContainsRune(" \t\r\n\"',;=()", r) }) {
			host, port := parseAddress(word)
			add(host, port, where)
		}
	}
	for _, containers := range [][]corev1.Container{spec.Containers, spec.InitContainers} {
		for i := range containers {
			c := &containers[i]
			for _, e := range c.Env {
				if strings.Contains(e.Value, ":") {
					scan(e.Value, "its variable "+e.Name)
				} else if strings.HasSuffix(e.Name, "HOST") {
					add(e.Value, 0, "its variable "+e.Name)
				}
			}
			for _, arg := range slices.Concat(c.Command, c.Args) {
				if strings.Contains(arg, ":") {
					scan(arg, "its command")
				}
			}
		}
	}
	return refs
}

// parseAddress returns no host unless word is a URL or HOST:PORT.
func parseAddress(word string) (host string, port int) {
	scheme, rest, isURL := strings.Cut(word, "://")
	if !isURL {
		rest = word
	}
	rest = rest[strings.LastIndexByte(rest, '@')+1:] // drops USER:PASSWORD@, if present
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		rest = rest[:end]
	}
	host, digits, hasPort := strings.Cut(rest, ":")
	number, err := strconv.ParseUint(digits, 10, 16)
	switch {
	case err == nil && (isURL || number >= minPort):
		return host, int(number)
	case !isURL || scheme == "s3" || scheme == "gs" || scheme == "file": // these schemes name a bucket or a file, not a host
		return "", 0
	case !hasPort && scheme == "http":
		return host, 80
	case !hasPort && scheme == "https":
		return host, 443
	}
	return host, 0
}

// Service returns the Service that host would name for a pod in namespace, if it has the form
// SERVICE[.NAMESPACE[.svc[.DOMAIN]]].
func Service(host, namespace, domain string) (api.Key, bool) {
	labels := strings.SplitN(host, ".", 3)
	if len(labels) > 1 {
		namespace = labels[1]
	}
	inCluster := len(labels) < 3 || labels[2] == "svc" || labels[2] == "svc."+domain
	return api.Key{Resource: "services", Namespace: namespace, Name: labels[0]}, inCluster
}
