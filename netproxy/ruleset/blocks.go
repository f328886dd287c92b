package ruleset

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
)

// A slot is the number under which the table stores one backend of a Service port. Round-robin counts through
// consecutive slots, so each port needs a contiguous block. This file allocates those blocks.

// block is a range of slots. Its size is a power of two, and its base is a multiple of its size.
type block struct{ base, size uint32 }

func (b block) end() uint32 { return b.base + b.size }

// slotAllocator allocates blocks from the slot numbers that fit in a conntrack mark.
type slotAllocator struct {
	next uint32      // the slots from here on have never been allocated
	free [25][]block // FIFO queues, indexed by log2 of the size
}

// sizeFor returns the smallest block size that holds n slots.
func sizeFor(n int) uint32 { return uint32(1) << bits.Len32(uint32(n-1)) }

// allocate returns a block for n slots. It reuses the block of that size that has been free longest,
// because a packet in flight may still have a slot of the previous owner.
func (b *slotAllocator) allocate(n int) (block, error) {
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
	base := (b.next + size - 1) / size * size // round up to a multiple of size
	// If the unused slots have run out, split a larger free block.
	if base > SlotMask || base+size-1 > SlotMask {
		for i, larger := range b.free[class:] {
			if len(larger) > 0 {
				oldest := larger[0]
				b.free[class+i] = larger[1:]
				b.releaseRange(oldest.base+size, oldest.end())
				return block{oldest.base, size}, nil
			}
		}
		return block{}, fmt.Errorf("cannot allocate %d of the node's %d endpoint slots: reduce the number of endpoints or Services", size, SlotMask+1)
	}
	b.releaseRange(b.next, base) // the gap that the rounding has left
	b.next = base + size
	return block{base, size}, nil
}

// release frees a block.
func (b *slotAllocator) release(x block) {
	class := bits.TrailingZeros32(x.size)
	b.free[class] = append(b.free[class], x)
}

// releaseRange frees the slots in [from, to), in the largest possible blocks.
func (b *slotAllocator) releaseRange(from, to uint32) {
	for from < to {
		size := uint32(1) << (bits.Len32(to-from) - 1) // the largest power of two that fits
		if from != 0 {
			size = min(size, from&-from) // the lowest set bit, which keeps the block aligned
		}
		b.release(block{from, size})
		from += size
	}
}

// adopt initializes the allocator with blocks that are already in use. It returns the blocks that it
// accepted, which excludes malformed and overlapping ones.
func (b *slotAllocator) adopt(used map[string]block) map[string]block {
	names := slices.SortedFunc(maps.Keys(used), func(x, y string) int {
		return cmp.Or(cmp.Compare(used[x].base, used[y].base), cmp.Compare(x, y))
	})
	adopted := map[string]block{}
	for _, name := range names {
		x := used[name]
		malformed := bits.OnesCount32(x.size) != 1 || x.base%x.size != 0
		overlaps := x.base < b.next
		outOfRange := x.end() > SlotMask+1 || x.end() < x.base
		if malformed || overlaps || outOfRange {
			continue
		}
		b.releaseRange(b.next, x.base)
		b.next = x.end()
		adopted[name] = x
	}
	return adopted
}
