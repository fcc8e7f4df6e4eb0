package state

import iradix "github.com/hashicorp/go-immutable-radix/v2"

// tree is an immutable ordered map; the zero value is empty.
//
// It hides the generic radix tree from other packages, behind an untyped field and methods that are
// not inlined. Otherwise the compiler instantiates it for each table in every package that uses a
// [View], which takes seconds per package.
type tree struct{ radix any }

var emptyRadix = iradix.New[any]()

func radixOf(t tree) *iradix.Tree[any] {
	if radix, ok := t.radix.(*iradix.Tree[any]); ok {
		return radix
	}
	return emptyRadix
}

//go:noinline
func (t tree) get(key string) any {
	value, _ := radixOf(t).Get([]byte(key))
	return value
}

// Has reports whether there is an object with the key.
func (t tree) Has(key string) bool { return t.get(key) != nil }

// Len returns the number of objects.
//
//go:noinline
func (t tree) Len() int { return radixOf(t).Len() }

// Keys returns the keys in order, or nil if there are none.
//
//go:noinline
func (t tree) Keys() (keys []string) {
	t.walk("", func(key string, _ any) bool {
		keys = append(keys, key)
		return true
	})
	return keys
}

//go:noinline
func (t tree) lastKey() string {
	key, _, _ := radixOf(t).Root().Maximum()
	return string(key)
}

//go:noinline
func (t tree) walk(prefix string, yield func(string, any) bool) {
	radixOf(t).Root().WalkPrefix([]byte(prefix), func(key []byte, value any) (stop bool) {
		return !yield(string(key), value)
	})
}

//go:noinline
func (t tree) insert(key string, value any) tree {
	next, _, _ := radixOf(t).Insert([]byte(key), value)
	return tree{next}
}

//go:noinline
func (t tree) delete(key string) tree {
	next, _, _ := radixOf(t).Delete([]byte(key))
	return tree{next}
}
