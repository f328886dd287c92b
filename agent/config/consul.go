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

// Variables of Consul's own programs that no key stands for. The others are in
// the env tags of [Config].
const (
	consulSSL    = "CONSUL_HTTP_SSL"        // an address without a scheme is one of TLS
	consulVerify = "CONSUL_HTTP_SSL_VERIFY" // false: whoever answers is believed
)

// consulTLS are the flags that only a Consul with TLS has a use for.
var consulTLS = []string{"consul-ca", "consul-cert", "consul-key", "consul-server-name"}

// consulAddress says what is wrong with an address of Consul.
func consulAddress(s string) error {
	wrong := fmt.Errorf("%q is not a valid address: use HOST:PORT, such as 10.0.0.1:8500, https://HOST:PORT or unix:///PATH", s)
	if path, ok := strings.CutPrefix(s, "unix://"); ok {
		if !filepath.IsAbs(path) {
			return wrong
		}
		return nil
	}
	full := s
	if !strings.Contains(s, "://") {
		full = "http://" + s
	}
	u, err := url.Parse(full)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return wrong
	}
	if _, err := strconv.ParseUint(u.Port(), 10, 16); err != nil && (full != s || u.Port() != "") {
		return wrong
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

// completeConsul checks how Consul is reached, and fills in from the variables
// what is not said. A machine that is alone has no use for them.
func (c *Config) completeConsul() error {
	if c.Cluster != "" {
		if err := c.consulVariables(); err != nil {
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

func (c *Config) consulVariables() error {
	ssl, err := variable(consulSSL)
	if err != nil {
		return err
	}
	if _, err := variable(consulVerify); err != nil {
		return err
	}
	for _, k := range keys(c) { // the address before what depends on it
		said := !k.value.IsZero()
		if slices.Contains(consulTLS, k.flag()) && c.Consul != "" && !strings.HasPrefix(c.Consul, "https://") {
			if said {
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
			c.Consul = withTLS(c.Consul, !said)
		}
	}
	return nil
}

// withTLS is an address that is to be one of TLS. Consul's own programs
// take it so even where it begins with http://; here that is so for a variable.
func withTLS(address string, variable bool) string {
	host, plain := strings.CutPrefix(address, "http://")
	if address == "" || strings.Contains(address, "://") && !(plain && variable) {
		return address
	}
	return "https://" + host
}

// variable is a variable that is true or false.
func variable(name string) (bool, error) {
	text := os.Getenv(name)
	if text == "" {
		return false, nil
	}
	is, err := strconv.ParseBool(text)
	if err != nil {
		return false, fmt.Errorf("%s: %q is neither true nor false", name, text)
	}
	return is, nil
}
