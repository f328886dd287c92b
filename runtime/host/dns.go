package host

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/troupe-sh/troupe/runtime/container"
)

const (
	// DefaultResolvConf is the host's resolver configuration; see resolv.conf(5).
	DefaultResolvConf = "/etc/resolv.conf"
	// systemdResolvConf lists the upstream resolvers of systemdStub, which pods cannot reach.
	systemdResolvConf = "/run/systemd/resolve/resolv.conf"
	systemdStub       = "127.0.0.53"

	maxResolvConfBytes = 1 << 20
)

// DNS returns the resolver configuration that pods inherit, and whose nameservers the cluster DNS
// forwards to. file is the value of --resolv-conf; if it is empty, the host's configuration applies.
func DNS(file string) (container.DNS, error) {
	if file == "" {
		d, err := DefaultDNS(readResolvConf)
		if errors.Is(err, fs.ErrNotExist) {
			return d, nil // a host without DNS
		}
		// Options such as use-vc can break a pod's lookups, so pods get them only from a file that was chosen for them.
		d.Options = slices.DeleteFunc(d.Options, func(option string) bool { return !strings.HasPrefix(option, "ndots:") })
		return d, err
	}
	text, err := readResolvConf(file)
	if err != nil {
		return container.DNS{}, fmt.Errorf("--resolv-conf: %w", err)
	}
	d, invalid := parseResolvConf(text)
	if len(invalid) > 0 {
		return container.DNS{}, fmt.Errorf("--resolv-conf: %s: %w", file, invalid[0])
	}
	if len(d.Servers)+len(d.Searches)+len(d.Options) == 0 {
		// A sandbox without any setting gets the host's file, so spell out a default.
		d.Options = []string{"ndots:1"}
	}
	return d, nil
}

// DefaultDNS returns the host's resolver configuration, or systemd-resolved's if the host uses only
// its stub. Like the C library, it skips invalid lines.
func DefaultDNS(read func(file string) (string, error)) (container.DNS, error) {
	text, err := read(DefaultResolvConf)
	if err != nil {
		return container.DNS{}, fmt.Errorf("read the host's resolver configuration: %w", err)
	}
	d, _ := parseResolvConf(text)
	if slices.Equal(d.Servers, []string{systemdStub}) {
		text, _ := read(systemdResolvConf) // without this file, the cluster DNS forwards to the stub
		if upstream, _ := parseResolvConf(text); len(upstream.Servers) > 0 {
			return upstream, nil
		}
	}
	return d, nil
}

// readResolvConf rejects pipes and large files, because the agent rereads the file regularly.
func readResolvConf(file string) (string, error) {
	info, err := os.Stat(file)
	if err != nil {
		return "", err
	}
	if null, err := os.Stat(os.DevNull); err == nil && os.SameFile(info, null) {
		return "", nil
	}
	if !info.Mode().IsRegular() || info.Size() > maxResolvConfBytes {
		return "", fmt.Errorf("%s must be a regular file of at most 1 MiB", file)
	}
	text, err := os.ReadFile(file)
	return string(text), err
}

// parseResolvConf returns the valid settings in text, and an error for each invalid line.
func parseResolvConf(text string) (d container.DNS, invalid []error) {
	if strings.ContainsRune(text, 0) {
		invalid = append(invalid, errors.New("the file is binary or UTF-16: save it as UTF-8"))
	}
	text = strings.NewReplacer("\ufeff", "", "\r\n", "\n", "\r", "\n").Replace(text)
	for i, line := range strings.Split(text, "\n") {
		if comment := strings.IndexAny(line, "#;"); comment >= 0 {
			line = line[:comment]
		}
		if fields := strings.Fields(line); len(fields) > 0 {
			if err := applyResolvConfLine(&d, fields[0], fields[1:]); err != nil {
				invalid = append(invalid, fmt.Errorf("line %d: %w", i+1, err))
			}
		}
	}
	return d, invalid
}

var errNameserver = errors.New("nameserver takes one IP address without a port: use a line for each address, or --dns-upstream for another port")

// applyResolvConfLine follows kubelet: nameservers and options accumulate, and the last search list wins.
func applyResolvConfLine(d *container.DNS, keyword string, values []string) error {
	switch keyword {
	case "nameserver":
		if len(values) == 0 {
			return errNameserver
		}
		if values[0] == "localhost" { // works on the host, because the C library defaults to this address
			values[0] = "127.0.0.1"
		}
		if _, err := netip.ParseAddr(values[0]); err != nil {
			return errNameserver
		}
		d.Servers = append(d.Servers, values[0]) // the C library ignores the rest of the line
		if len(values) > 1 {
			return errNameserver
		}
	case "search", "domain":
		d.Searches = values
		if strings.Contains(strings.Join(values, " "), ",") {
			return errors.New("separate search domains with spaces, not commas")
		}
	case "options":
		d.Options = append(d.Options, values...)
	case "sortlist": // not passed to pods
	default:
		return fmt.Errorf("unknown keyword %.20q: expected nameserver, search or options", keyword)
	}
	return nil
}
