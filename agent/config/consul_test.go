package config

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestConsulEnvironmentVariablesFillUnsetSettings(t *testing.T) {
	for name, c := range map[string]struct {
		variables  map[string]string
		configured Config // the Consul settings
		want       Config
	}{
		"none": {configured: Config{Consul: "10.0.0.1:8500"}, want: Config{Consul: "10.0.0.1:8500"}},
		"all": {
			variables: map[string]string{
				"CONSUL_HTTP_ADDR": "consul.test:8501", "CONSUL_HTTP_SSL": "true", "CONSUL_HTTP_TOKEN_FILE": "/t", "CONSUL_CACERT": "/ca",
				"CONSUL_CAPATH": "/cas", "CONSUL_CLIENT_CERT": "/cert", "CONSUL_CLIENT_KEY": "/key", "CONSUL_TLS_SERVER_NAME": "server.dc1.consul",
			},
			want: Config{
				Consul: "https://consul.test:8501", ConsulToken: "/t", ConsulCA: "/ca", ConsulCert: "/cert", ConsulKey: "/key", ConsulServerName: "server.dc1.consul",
			},
		},
		"explicit settings take precedence": {
			variables:  map[string]string{"CONSUL_HTTP_ADDR": "a:1", "CONSUL_HTTP_TOKEN_FILE": "/t", "CONSUL_CACERT": "/ca", "CONSUL_CAPATH": "/cas"},
			configured: Config{Consul: "https://b:2", ConsulToken: "/mine", ConsulCA: "/own"},
			want:       Config{Consul: "https://b:2", ConsulToken: "/mine", ConsulCA: "/own"},
		},
		"a directory of CAs": {
			variables:  map[string]string{"CONSUL_CAPATH": "/cas"},
			configured: Config{Consul: "https://b:2"}, want: Config{Consul: "https://b:2", ConsulCA: "/cas"},
		},
		"CONSUL_HTTP_SSL overrides http in CONSUL_HTTP_ADDR, as in Consul": {
			variables: map[string]string{"CONSUL_HTTP_ADDR": "http://a:1", "CONSUL_HTTP_SSL": "1"}, want: Config{Consul: "https://a:1"},
		},
		"an explicit http URL ignores the TLS variables": {
			variables:  map[string]string{"CONSUL_HTTP_SSL": "1", "CONSUL_CACERT": "/ca"},
			configured: Config{Consul: "http://a:1"}, want: Config{Consul: "http://a:1"},
		},
		"a socket": {variables: map[string]string{"CONSUL_HTTP_ADDR": "unix:///run/consul"}, want: Config{Consul: "unix:///run/consul"}},
	} {
		t.Run(name, func(t *testing.T) {
			got := complete(t, c.variables, c.configured)
			if got.err != nil {
				t.Fatal(got.err)
			}
			for i, k := range keys(&got.Config) {
				if want := keys(&c.want)[i]; k.field.Tag.Get("env") != "" && !k.value.Equal(want.value) {
					t.Errorf("%s is %q, want %q", k.path, k.value, want.value)
				}
			}
		})
	}
	t.Run("a single-node cluster ignores the variables", func(t *testing.T) {
		t.Setenv("CONSUL_HTTP_ADDR", "10.0.0.1:8500")
		t.Setenv("CONSUL_HTTP_SSL", "perhaps")
		c := Default()
		c.DataDir, c.RunDir = filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "run")
		if err := c.Complete(); err != nil || c.Consul != "" {
			t.Errorf("Consul = %q, error = %v; want neither", c.Consul, err)
		}
	})
}

func TestInvalidConsulSettings(t *testing.T) {
	for want, c := range map[string]struct {
		variables  map[string]string
		configured Config
	}{
		`CONSUL_HTTP_ADDR: "nowhere" is not a valid address`:                    {variables: map[string]string{"CONSUL_HTTP_ADDR": "nowhere"}},
		`CONSUL_HTTP_SSL: "perhaps" is neither true nor false`:                  {variables: map[string]string{"CONSUL_HTTP_SSL": "perhaps"}},
		`CONSUL_HTTP_SSL_VERIFY: "perhaps" is neither true nor false`:           {variables: map[string]string{"CONSUL_HTTP_SSL_VERIFY": "perhaps"}},
		"--consul-ca requires a TLS connection":                                 {configured: Config{Consul: "a:8501", ConsulCA: "/ca"}},
		"--consul-server-name requires a TLS connection":                        {configured: Config{Consul: "unix:///run/consul", ConsulServerName: "a"}},
		"--consul-key must be set together":                                     {configured: Config{Consul: "https://a:8501", ConsulCert: "/cert"}},
		`--consul: "ftp://a:1" is not a valid address`:                          {configured: Config{Consul: "ftp://a:1"}},
		`--consul: "unix://consul" is not a valid address`:                      {configured: Config{Consul: "unix://consul"}},
		`--consul: "https://a:1?token=x" is not a valid address`:                {configured: Config{Consul: "https://a:1?token=x"}},
		`--consul: "https://:8501" is not a valid address: use HOST:PORT, such`: {configured: Config{Consul: "https://:8501"}},
	} {
		t.Run(want, func(t *testing.T) {
			if got := complete(t, c.variables, c.configured); got.err == nil || !strings.Contains(got.err.Error(), want) {
				t.Errorf("missing or wrong error: %v", got.err)
			}
		})
	}
}

type completed struct {
	Config
	err error
}

// complete calls Config.Complete for a cluster member with the given environment variables and Consul settings.
func complete(t *testing.T, variables map[string]string, configured Config) completed {
	t.Helper()
	c := completed{Config: *Default()}
	c.Cluster, c.DataDir, c.RunDir = "main", filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "run")
	for i, k := range keys(&c.Config) {
		if names := strings.Fields(k.field.Tag.Get("env")); len(names) > 0 {
			k.value.Set(keys(&configured)[i].value)
			for _, name := range names {
				t.Setenv(name, variables[name])
			}
		}
	}
	t.Setenv(consulSSL, variables[consulSSL])
	t.Setenv(consulVerify, variables[consulVerify])
	c.err = c.Complete()
	return c
}

// An empty host means that Consul is not reached by TCP. Without an address, the port is merely HTTP's default.
func TestConsulEndpoint(t *testing.T) {
	for address, want := range map[string]struct {
		host string
		port uint16
	}{
		"192.0.2.9:8500": {"192.0.2.9", 8500}, "https://consul.test": {"consul.test", 443}, "unix:///run/consul.sock": {}, "": {"", 80},
	} {
		if host, port := (&Config{Consul: address}).ConsulEndpoint(); host != want.host || port != want.port {
			t.Errorf("%q: got %s:%d, want %v", address, host, port, want)
		}
	}
}
