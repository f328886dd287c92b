package convert

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/troupe-sh/troupe/api/sleep"
	"github.com/troupe-sh/troupe/api/volumepolicy"
)

const extensionKey = "x-troupe"

var (
	// storageKeys are valid on a volume, on a service for its PVCs, and at the top level for all PVCs.
	storageKeys = []string{"size", "thin", "backup", "standby", "failover"}
	serviceKeys = append([]string{"host", "port", "sleep", "stable_ip", copyBindsKey}, storageKeys...)

	storageAnnotations = map[string]string{
		"backup":   BackupAnnotation,
		"standby":  "troupe.sh/copy-schedule",
		"failover": FailoverAnnotation,
	}
)

// settings is the content of one x-troupe key.
type settings struct {
	hosts     []string
	port      int32
	sleep     string
	stableIP  bool              // stable_ip is true
	podIP     bool              // stable_ip is false
	copyBinds []string          // paths in the container
	storage   map[string]string // by key
}

// readSettings validates the x-troupe key in extensions, and returns its valid entries.
func readSettings(report reporter, extensions types.Extensions, allowed []string) settings {
	result := settings{storage: map[string]string{}}
	value, present := extensions[extensionKey]
	entries, isMapping := value.(map[string]any)
	if present && !isMapping {
		report.failf(extensionKey, "must be a mapping; indent its keys: %s", strings.Join(allowed, ", "))
	}
	for _, key := range sortedKeys(entries) {
		if !slices.Contains(allowed, key) {
			report.failf(extensionKey+"."+key, "unknown key; the keys here are %s", strings.Join(allowed, ", "))
		} else if err := result.set(key, entries[key]); err != nil {
			report.failf(extensionKey+"."+key, "%q %v", scalar(entries[key]), err)
		}
	}
	return result
}

func (s *settings) set(key string, value any) error {
	text := scalar(value)
	switch key {
	case "host":
		return s.setHosts(value)
	case copyBindsKey:
		targets, err := parseTargets(value)
		s.copyBinds = targets
		return err
	case "port":
		port, err := strconv.ParseUint(text, 10, 16)
		if err != nil || port == 0 {
			return errors.New("must be a port of the container, from 1 to 65535")
		}
		s.port = int32(port)
	case "sleep":
		if after, err := time.ParseDuration(text); err != nil || after < sleep.MinAfter {
			return errors.New("must be a duration of at least 1s, such as 5m or 12h")
		}
		s.sleep = text
	case "stable_ip":
		if text != "true" && text != "false" {
			return errors.New("must be true or false")
		}
		s.stableIP = text == "true"
		s.podIP = text == "false"
	case "thin":
		if text != "true" && text != "false" {
			return errors.New("must be true or false")
		}
		s.storage[key] = text
	case "size":
		// The lower bound catches a missing unit, and "500m", which Kubernetes reads as half a byte.
		if size, err := resource.ParseQuantity(text); err != nil || size.CmpInt64(16<<20) < 0 || size.CmpInt64(volumepolicy.Largest) > 0 {
			return errors.New("must be a size such as 500Mi or 20Gi, from 16Mi to under 16Ti")
		}
		s.storage[key] = text
	default:
		annotated := &corev1.PersistentVolumeClaim{}
		annotated.Annotations = map[string]string{storageAnnotations[key]: text}
		if problems := volumepolicy.Check(annotated); len(problems) > 0 && text != volumepolicy.Never {
			return errors.New(problems[0].Detail)
		}
		s.storage[key] = text
	}
	return nil
}

func (s *settings) setHosts(value any) error {
	for _, item := range asList(value) {
		host, _ := item.(string)
		host = strings.ToLower(host)
		if _, err := netip.ParseAddr(host); err == nil || !isHostName(strings.TrimPrefix(host, "*.")) {
			return errors.New("must be a DNS name such as shop.example.org, or a list of them, without scheme, port or path")
		}
		s.hosts = appendNew(s.hosts, host)
	}
	return nil
}

// asList accepts a single value in place of a list.
func asList(value any) []any {
	if list, isList := value.([]any); isList {
		return list
	}
	return []any{value}
}

func scalar(value any) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}
