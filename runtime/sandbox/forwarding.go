package sandbox

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"strings"

	"github.com/troupe-sh/troupe/api/clusternet"
	"github.com/troupe-sh/troupe/runtime/container"
)

const ipv6Conf = "net/ipv6/conf/"

func forwardingKey(f clusternet.Family) string {
	return clusternet.Select(f, "net/ipv4/ip_forward", ipv6Conf+"all/forwarding")
}

func enableForwarding(f clusternet.Family) error {
	on, err := sysctl(forwardingKey(f))
	switch {
	case f == clusternet.IPv6 && errors.Is(err, fs.ErrNotExist):
		return errors.New("the kernel has no IPv6: remove ipv6.disable=1 from its command line, or load the module ipv6")
	case err != nil || on == "1":
		return err
	case f == clusternet.IPv6:
		if err := keepRouterAdvertisements(); err != nil {
			return err
		}
	}
	return setSysctl(forwardingKey(f), "1")
}

// keepRouterAdvertisements sets accept_ra to 2 on the interfaces that accept router advertisements now, and
// for future ones. With accept_ra 1, turning on forwarding deletes the default route and ignores new ones.
func keepRouterAdvertisements() error {
	if err := keepAccepting("default"); err != nil { // first, so that a new interface is not missed
		return err
	}
	links, err := os.ReadDir("/proc/sys/" + ipv6Conf)
	if err != nil {
		return err
	}
	for _, link := range links {
		if name := link.Name(); name != "all" && !strings.HasPrefix(name, container.LinkPrefix) {
			if err := keepAccepting(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// keepAccepting raises a link's accept_ra from 1 (accept unless forwarding) to 2 (always accept). It skips a link that
// already forwards, and so ignores advertisements.
func keepAccepting(link string) error {
	accepts, err := sysctl(ipv6Conf + link + "/accept_ra")
	if err != nil {
		return err
	}
	forwards, err := sysctl(ipv6Conf + link + "/forwarding")
	if err != nil {
		return err
	}
	if accepts != "1" || forwards != "0" {
		return nil
	}
	return setSysctl(ipv6Conf+link+"/accept_ra", "2")
}

// enableIPv6 turns on IPv6 for one of Troupe's links. The link ignores router advertisements, with which a
// pod could redirect the host's traffic, and gets no link-local address.
func enableIPv6(link string) error {
	for _, setting := range []struct{ name, value string }{
		{"accept_ra", "0"},
		{"addr_gen_mode", "1"}, // generate no link-local address
		{"disable_ipv6", "0"},
	} {
		if err := setSysctl(ipv6Conf+link+"/"+setting.name, setting.value); err != nil {
			return err
		}
	}
	return nil
}

// disableIPv6 also clears accept_ra, because a write to the setting all/disable_ipv6 turns IPv6 on again for every link.
func disableIPv6(link string) error {
	err := cmp.Or(setSysctl(ipv6Conf+link+"/accept_ra", "0"), setSysctl(ipv6Conf+link+"/disable_ipv6", "1"))
	if errors.Is(err, fs.ErrNotExist) { // the kernel has no IPv6
		return nil
	}
	return err
}
