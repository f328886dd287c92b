package lab

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
)

// Call sends a request to Consul's HTTP API as an administrator, and decodes the response into
// out unless that is nil.
func (c *Consul) Call(method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	request, err := http.NewRequest(method, c.URL+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("X-Consul-Token", c.token)
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, body)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(body, out)
}

// ConsulMember is a node's registration in Consul.
type ConsulMember struct{ Node, Address, Roles string }

// WaitForMembers waits until the passing registrations are exactly the hosts at their current
// addresses, and returns them in the order of hosts.
func (c *Consul) WaitForMembers(t TB, hosts ...*Host) (members []ConsulMember) {
	t.Helper()
	type entry struct {
		Service struct{ Meta map[string]string }
	}
	Eventually(t, waitTimeout, "Consul lists the nodes", func() error {
		var entries []entry
		if err := c.Call(http.MethodGet, "/v1/health/service/troupe-"+ClusterName+"?passing", nil, &entries); err != nil {
			return err
		}
		if len(entries) != len(hosts) {
			return fmt.Errorf("got %v, want %d registrations", entries, len(hosts))
		}
		members = nil
		for _, h := range hosts {
			i := slices.IndexFunc(entries, func(e entry) bool {
				return e.Service.Meta["troupe-node"] == h.Name && strings.HasPrefix(e.Service.Meta["troupe-tls"], h.Addr.String()+":")
			})
			if i < 0 {
				return fmt.Errorf("%s at %s is not among %v", h.Name, h.Addr, entries)
			}
			meta := entries[i].Service.Meta
			members = append(members, ConsulMember{Node: meta["troupe-node"], Address: meta["troupe-tls"], Roles: meta["troupe-roles"]})
		}
		return nil
	})
	return members
}
