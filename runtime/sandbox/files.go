package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"strings"

	"github.com/troupe-sh/troupe/runtime/container"
)

// writeFiles writes /etc/hosts, /etc/resolv.conf and /etc/hostname. Containers
// bind-mount each file, so an existing one is rewritten in place, not replaced.
func (s *Store) writeFiles(r record) error {
	p := s.Paths(r.Spec)
	hosts, err := hostsFile(r)
	if err != nil {
		return err
	}
	resolv, err := resolvConf(r.Spec.DNS)
	if err != nil {
		return err
	}
	name := r.Spec.Hostname
	if name == "" {
		if name, err = os.Hostname(); err != nil {
			return err
		}
	}
	for _, f := range []struct {
		path    string
		content []byte
	}{{p.Hosts, hosts}, {p.ResolvConf, resolv}, {p.Hostname, []byte(name + "\n")}} {
		if hasContent(f.path, f.content) {
			continue
		}
		if err := os.WriteFile(f.path, f.content, 0o644); err != nil {
			return err
		}
		if err := os.Chmod(f.path, 0o644); err != nil { // whatever the umask is
			return err
		}
	}
	return nil
}

// hasContent reports whether a file equals content. It limits the read, because a container can grow the file.
func hasContent(path string, content []byte) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	start, err := io.ReadAll(io.LimitReader(f, int64(len(content))+1))
	return err == nil && bytes.Equal(start, content)
}

// The headers that kubelet writes to /etc/hosts; tools look for them.
const (
	hostsHeader     = "# Kubernetes-managed hosts file.\n"
	hostsHostHeader = "# Kubernetes-managed hosts file (host network).\n"
)

// hostsFile returns /etc/hosts in kubelet's format.
func hostsFile(r record) ([]byte, error) {
	var b bytes.Buffer
	if r.Spec.HostNetwork {
		own, err := os.ReadFile("/etc/hosts")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		b.WriteString(hostsHostHeader)
		b.Write(own)
	} else {
		b.WriteString(hostsHeader)
		b.WriteString("127.0.0.1\tlocalhost\n")
		b.WriteString("::1\tlocalhost ip6-localhost ip6-loopback\n")
		b.WriteString("fe00::0\tip6-localnet\n")
		b.WriteString("fe00::0\tip6-mcastprefix\n")
		b.WriteString("fe00::1\tip6-allnodes\n")
		b.WriteString("fe00::2\tip6-allrouters\n")
		for _, addr := range r.addrs() {
			b.WriteString(hostsEntry(r.Spec, addr))
		}
	}
	if len(r.Spec.Hosts) > 0 {
		b.WriteString("\n# Entries added by HostAliases.\n")
		for _, h := range r.Spec.Hosts {
			fmt.Fprintf(&b, "%s\t%s\n", h.Addr, strings.Join(h.Names, "\t"))
		}
	}
	return b.Bytes(), nil
}

func hostsEntry(spec container.SandboxSpec, addr netip.Addr) string {
	if spec.Domain == "" {
		return fmt.Sprintf("%s\t%s\n", addr, spec.Hostname)
	}
	short := strings.TrimSuffix(spec.Hostname, "."+spec.Domain)
	return fmt.Sprintf("%s\t%s.%s\t%s\n", addr, short, spec.Domain, short)
}

// appendHostsEntry adds an address to the /etc/hosts of running containers. They never see a truncated
// file, and keep their own changes, which may lack a final newline.
func (s *Store) appendHostsEntry(r record, addr netip.Addr) error {
	f, err := os.OpenFile(s.Paths(r.Spec).Hosts, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString("\n" + hostsEntry(r.Spec, addr))
	return errors.Join(err, f.Close())
}

// resolvConf returns a pod's /etc/resolv.conf, which is the host's if d is empty.
func resolvConf(d container.DNS) ([]byte, error) {
	if len(d.Servers)+len(d.Searches)+len(d.Options) == 0 {
		own, err := os.ReadFile("/etc/resolv.conf")
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		return own, nil
	}
	var b bytes.Buffer
	if len(d.Searches) > 0 {
		fmt.Fprintf(&b, "search %s\n", strings.Join(d.Searches, " "))
	}
	for _, server := range d.Servers {
		fmt.Fprintf(&b, "nameserver %s\n", server)
	}
	if len(d.Options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(d.Options, " "))
	}
	return b.Bytes(), nil
}
