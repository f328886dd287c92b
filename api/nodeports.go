package api

import (
	"fmt"
	"math"
	"strconv"
	"strings"
)

// minPlaceholders is how many ports must stay outside a [PortRange]; see [PortRange.Placeholder].
const minPlaceholders = 1000

// PortRange is the range of node ports. The zero PortRange is the default one.
type PortRange struct{ first, last int32 }

// ParsePortRange reads FIRST-LAST.
func ParsePortRange(text string) (PortRange, error) {
	from, to, _ := strings.Cut(text, "-")
	first, err := strconv.ParseUint(from, 10, 16)
	last, err2 := strconv.ParseUint(to, 10, 16)
	if err != nil || err2 != nil || first == 0 || last < first {
		return PortRange{}, fmt.Errorf("%q is not a port range such as 30000-32767", text)
	}
	r := PortRange{int32(first), int32(last)}
	if limit := int32(math.MaxUint16 - minPlaceholders); r.size() > limit {
		return PortRange{}, fmt.Errorf("%s has more than %d ports: choose a smaller range", text, limit)
	}
	return r, nil
}

func (r PortRange) bounds() (first, last int32) {
	if r == (PortRange{}) {
		return NodePortFirst, NodePortLast
	}
	return r.first, r.last
}

func (r PortRange) size() int32 {
	first, last := r.bounds()
	return last - first + 1
}

// Check returns why a Service cannot have port as a node port.
func (r PortRange) Check(port int) error {
	if first, last := r.bounds(); port < int(first) || port > int(last) {
		return fmt.Errorf("provided port is not in the valid range. The range of valid ports is %d-%d", first, last)
	}
	return nil
}

// Placeholder maps the number request to a port outside the range. That port stands for any free node port until the
// registry (the actor that orders all writes) allocates one. Ports of a Service that have the same placeholder get the same node port.
func (r PortRange) Placeholder(request uint32) int {
	first, _ := r.bounds()
	// count is the number of usable placeholders. Agents of earlier releases recognize only those below the range,
	// so the ports above it are used only if there are too few below.
	count := first - 1
	if count < minPlaceholders {
		count = math.MaxUint16 - r.size()
	}
	port := int32(request%uint32(count)) + 1
	if port >= first {
		port += r.size() // skip the range
	}
	return int(port)
}

// pick returns a free port. As in Kubernetes, the lower part of the range is used last.
func (r PortRange) pick(seed uint64, free func(port int32) bool) (int32, bool) {
	first, _ := r.bounds()
	size := uint32(r.size())
	reserved := min(max(16, size/32), 128) // Kubernetes' band for explicitly requested ports
	n, ok := pick(seed, reserved, size, func(n uint32) bool { return free(first + int32(n)) })
	return first + int32(n), ok
}
