package config

import (
	"fmt"
	"net/netip"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// maxSANs bounds the size of the API certificate.
const maxSANs = 100

// List splits a comma-separated value, and drops spaces and empty items.
func List(value string) (items []string) {
	for item := range strings.SplitSeq(value, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

func checkSANs(value string) error {
	sans := List(value)
	if len(sans) > maxSANs {
		return fmt.Errorf("%d names: at most %d are allowed", len(sans), maxSANs)
	}
	for _, san := range sans {
		if a, err := netip.ParseAddr(san); err == nil && a.Zone() == "" {
			continue
		}
		if len(validation.IsDNS1123Subdomain(strings.ToLower(strings.TrimPrefix(san, "*.")))) > 0 {
			return fmt.Errorf("%q is neither an IP address nor a DNS name: use a value such as api.example.org, without a scheme or a port", san)
		}
	}
	return nil
}
