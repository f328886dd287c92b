// Package custom parses the settings that add records and upstream resolvers to the cluster DNS.
// All names that it returns are in lower case and end with a dot.
package custom

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Root is the domain that contains all names.
const Root = "."

// Record is what a name resolves to: either addresses or another name.
type Record struct {
	Addresses []netip.Addr
	Alias     string
}

// Records maps names to records. The name *.DOMAIN. stands for all names below DOMAIN.
type Records map[string]Record

// ParseRecords reads comma-separated NAME=ADDRESS and NAME=TARGET items. A name can be repeated
// with further addresses.
func ParseRecords(text string) (Records, error) {
	records := Records{}
	for item := range items(text) {
		key, value, _ := strings.Cut(item, "=")
		domain, wildcard := strings.CutPrefix(key, "*.")
		name, ok := canonical(domain)
		address, err := netip.ParseAddr(value)
		isAddress := err == nil
		alias, isName := canonical(value)
		validValue := (isAddress || isName) && address.Zone() == ""
		if !ok || !validValue {
			return nil, fmt.Errorf("%q is not a DNS record such as nas.lan=192.168.1.5 or git.example.org=gitea.default.svc.cluster.local", item)
		}
		if wildcard {
			name = "*." + name
		}
		record, repeated := records[name]
		switch {
		case repeated && (record.Alias != "" || !isAddress):
			return nil, fmt.Errorf("%q: a name that is an alias cannot have another record; remove one of them", item)
		case !isAddress:
			record.Alias = alias
		case !slices.Contains(record.Addresses, address.Unmap()):
			record.Addresses = append(record.Addresses, address.Unmap())
		}
		records[name] = record
	}
	return records, nil
}

// Find returns the record of a name, or else that of the closest wildcard.
func (r Records) Find(name string) (Record, bool) {
	if len(r) == 0 {
		return Record{}, false
	}
	for domain := range Domains(name) {
		if domain != name {
			domain = "*." + domain
		}
		if record, ok := r[domain]; ok {
			return record, true
		}
	}
	return Record{}, false
}

// CoveredSearchDomain returns the first of searches that a wildcard covers. Pods try a name in each
// search domain before the name itself, so that wildcard also captures unrelated names.
func (r Records) CoveredSearchDomain(searches []string) (domain string, found bool) {
	for _, search := range searches {
		name, _ := canonical(search)
		if _, ok := r.Find("*." + name); ok {
			return search, true
		}
	}
	return "", false
}

// Upstreams maps domains to the resolvers (HOST:PORT) for their names.
type Upstreams map[string][]string

// ParseUpstreams reads comma-separated DOMAIN=ADDRESS[:PORT] items. An item without a domain is
// for [Root]. A domain can be repeated with further resolvers.
func ParseUpstreams(text string) (Upstreams, error) {
	upstreams := Upstreams{}
	for item := range items(text) {
		domain := Root
		value := item
		ok := true
		if key, rest, found := strings.Cut(item, "="); found {
			value = rest
			if key != Root {
				domain, ok = canonical(key)
			}
		}
		server, _ := netip.ParseAddrPort(value) // the port stays 0 on failure
		if address, err := netip.ParseAddr(value); err == nil {
			server = netip.AddrPortFrom(address, 53)
		}
		if !ok || server.Port() == 0 || server.Addr().IsUnspecified() {
			return nil, fmt.Errorf("%q is not an upstream resolver such as corp.example=10.0.0.53, consul=127.0.0.1:8600 or 192.168.1.1", item)
		}
		upstreams[domain] = append(upstreams[domain], server.String())
	}
	return upstreams, nil
}

// Domains yields a name and then the domains that contain it, the last of which is [Root].
func Domains(name string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for rest := name; rest != "" && rest != Root; _, rest, _ = strings.Cut(rest, ".") {
			if !yield(rest) {
				return
			}
		}
		yield(Root)
	}
}

func items(text string) iter.Seq[string] {
	return strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
}

// canonical returns text in lower case with a final dot, and whether it is a valid name. It rejects names
// with a numeric last label, which are mistyped addresses.
func canonical(text string) (name string, ok bool) {
	name = strings.TrimSuffix(strings.ToLower(text), ".")
	labels := strings.Split(name, ".")
	invalid := slices.ContainsFunc(labels, func(label string) bool { return len(validation.IsDNS1123Label(label)) > 0 })
	tooLong := len(name) > validation.DNS1123SubdomainMaxLength
	endsInNumber := strings.Trim(labels[len(labels)-1], "0123456789") == ""
	return name + ".", !invalid && !tooLong && !endsInNumber
}
