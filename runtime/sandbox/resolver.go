package sandbox

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
)

// hostHasResolver reports whether a host process receives DNS queries at 127.0.0.1.
func hostHasResolver() bool {
	udp, _ := os.ReadFile("/proc/thread-self/net/udp") // a missing table has no sockets
	udp6, _ := os.ReadFile("/proc/thread-self/net/udp6")
	return listsResolver(string(udp) + string(udp6))
}

// listsResolver reports whether table, in the format of /proc/net/udp, has a socket on port 53 of 127.0.0.1 or of all
// addresses. The second column is ADDRESS:PORT in hex, with the address as 32-bit words in host byte order.
func listsResolver(table string) bool {
	var wanted []string
	for _, address := range []string{"127.0.0.1", "0.0.0.0", "::"} {
		text := ""
		for word := range slices.Chunk(netip.MustParseAddr(address).AsSlice(), 4) {
			text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(word))
		}
		wanted = append(wanted, fmt.Sprintf("%s:%04X", text, dnsPort))
	}
	for line := range strings.Lines(table) {
		if fields := strings.Fields(line); len(fields) > 1 && slices.Contains(wanted, fields[1]) {
			return true
		}
	}
	return false
}

const dnsPort = 53
