package config

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Consul's environment variables that have no key. The others are in the env tags of [Config].
const (
	consulSSL    = "CONSUL_HTTP_SSL"        // an address without a scheme uses TLS
	consulVerify = "CONSUL_HTTP_SSL_VERIFY" // false skips certificate verification
)

// consulTLS are the flags that require a TLS connection to Consul.
var consulTLS = []string{"consul-ca", "consul-cert", "consul-key", "consul-server-name"}

func checkConsulAddress(s string) error {
	invalid := fmt.Errorf("%q is not a valid address: use HOST:PORT, such as 10.0.0.1:8500, https://HOST:PORT or unix:///PATH", s)
	if path, ok := strings.CutPrefix(s, "unix://"); ok {
		if !filepath.IsAbs(path) {
			return invalid
		}
		return nil
	}
	full := s
	if !strings.Contains(s, "://") {
		full = "http://" + s
	}
	u, err := url.Parse(full)
	if err != nil || !isHTTP(u) || u.Hostname() == "" {
		return invalid
	}
	if u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return invalid
	}
	needsValidPort := full != s || u.Port() != "" // only an address with a scheme can omit the port
	if _, err := strconv.ParseUint(u.Port(), 10, 16); err != nil && needsValidPort {
		return invalid
	}
	return nil
}

// ConsulEndpoint is where Consul is reached by TCP. host is empty without Consul, or with a unix socket.
func (c *Config) ConsulEndpoint() (host string, port uint16) {
	address := c.Consul
	if !strings.Contains(address, "://") {
		address = "http://" + address
	}
	u, err := url.Parse(address)
	if err != nil || u.Scheme == "unix" {
		return "", 0
	}
	number, err := strconv.ParseUint(u.Port(), 10, 16)
	switch {
	case err == nil:
		return u.Hostname(), uint16(number)
	case u.Scheme == "https":
		return u.Hostname(), 443
	}
	return u.Hostname(), 80
}

// completeConsul validates the Consul settings, and fills in unset keys from the environment.
// Without a cluster name, the environment is ignored.
func (c *Config) completeConsul() error {
	if c.Cluster != "" {
		if err := c.readConsulEnv(); err != nil {
			return err
		}
	}
	if c.Consul != "" && c.Cluster == "" {
		return errors.New("--consul requires --cluster, the name under which the nodes register in Consul (\"troupe members\" shows the name of an existing cluster)")
	}
	if (c.ConsulCert == "") != (c.ConsulKey == "") {
		return errors.New("--consul-cert and --consul-key must be set together")
	}
	return nil
}

func (c *Config) readConsulEnv() error {
	ssl, err := boolEnv(consulSSL)
	if err != nil {
		return err
	}
	if _, err := boolEnv(consulVerify); err != nil { // only validated here; the Consul client reads it
		return err
	}
	for _, k := range keys(c) { // the address precedes the keys that depend on it
		explicit := !k.value.IsZero()
		withoutTLS := c.Consul != "" && !strings.HasPrefix(c.Consul, "https://")
		if slices.Contains(consulTLS, k.flag()) && withoutTLS {
			if explicit {
				return fmt.Errorf("--%s requires a TLS connection to Consul: use --consul https://HOST:PORT", k.flag())
			}
			continue
		}
		for _, name := range strings.Fields(k.field.Tag.Get("env")) {
			if text := os.Getenv(name); text != "" && k.value.IsZero() {
				if err := k.set(text); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
		}
		if k.flag() == "consul" && ssl {
			c.Consul = withTLS(c.Consul, !explicit)
		}
	}
	return nil
}

// withTLS gives an address without a scheme the scheme https. Like Consul's CLI, it also
// replaces http://, but only in an address from the environment.
func withTLS(address string, fromEnv bool) string {
	host, plain := strings.CutPrefix(address, "http://")
	keepsScheme := strings.Contains(address, "://") && !(plain && fromEnv)
	if address == "" || keepsScheme {
		return address
	}
	return "https://" + host
}

// boolEnv parses a boolean environment variable, which is false if unset.
func boolEnv(name string) (bool, error) {
	text := os.Getenv(name)
	if text == "" {
		return false, nil
	}
	enabled, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("%s: %q is neither true nor false", name, text)
	}
	return enabled, nil
}
