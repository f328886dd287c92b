package ruleset

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
)

// block is a run of slots. Its size is a power of two and it begins at a
// multiple of that.
type block struct{ base, size uint32 }

func (b block) end() uint32 { return b.base + b.size }

// blocks gives out slots, of which there are as many as fit in a mark.
type blocks struct {
	next uint32      // from here on nobody has had any
	free [25][]block // by the power of two; the one that was given back first is first
}

// sizeFor is how large a block is for n slots.
func sizeFor(n int) uint32 { return uint32(1) << bits.Len32(uint32(n-1)) }

// take gives out a block for n slots. Slots that were given back rest as long
// as there are others of the size: a packet under way may know their last owner.
func (b *blocks) take(n int) (block, error) {
	if n > int(SlotMask) {
		return block{}, fmt.Errorf("%d endpoints for one port exceed the limit of %d", n, SlotMask)
	}
	size := sizeFor(n)
	class := bits.TrailingZeros32(size)
	if len(b.free[class]) > 0 {
		out := b.free[class][0]
		b.free[class] = b.free[class][1:]
		return out, nil
	}
	base := (b.next + size - 1) / size * size
	if base > SlotMask || base+size-1 > SlotMask {
		for i, larger := range b.free[class:] {
			if len(larger) > 0 {
				b.free[class+i] = larger[1:]
				b.giveRange(larger[0].base+size, larger[0].end())
				return block{larger[0].base, size}, nil
			}
		}
		return block{}, fmt.Errorf("cannot allocate %d of the node's %d endpoint slots: reduce the number of endpoints or Services", size, SlotMask+1)
	}
	b.giveRange(b.next, base)
	b.next = base + size
	return block{base, size}, nil
}

// give takes a block back.
func (b *blocks) give(x block) {
	class := bits.TrailingZeros32(x.size)
	b.free[class] = append(b.free[class], x)
}

// giveRange takes back what is between two slots, in blocks as large as can be.
func (b *blocks) giveRange(from, to uint32) {
	for from < to {
		size := uint32(1) << (bits.Len32(to-from) - 1)
		if from != 0 {
			size = min(size, from&-from)
		}
		b.give(block{from, size})
		from += size
	}
}

// adopt begins with blocks that are in use. Those that cannot be, because they
// overlap or are no blocks, are left out and not in the result.
func (b *blocks) adopt(used map[string]block) map[string]block {
	names := slices.SortedFunc(maps.Keys(used), func(x, y string) int {
		return cmp.Or(cmp.Compare(used[x].base, used[y].base), cmp.Compare(x, y))
	})
	adopted := map[string]block{}
	for _, name := range names {
		x := used[name]
		if bits.OnesCount32(x.size) != 1 || x.base%x.size != 0 || x.base < b.next || x.end() > SlotMask+1 || x.end() < x.base {
			continue
		}
		b.giveRange(b.next, x.base)
		b.next = x.end()
		adopted[name] = x
	}
	return adopted
}
