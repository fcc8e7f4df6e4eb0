package containerd

import "sync"

// maxCachedManifests limits a manifestCache, in bytes.
const maxCachedManifests = 2 << 20

// manifestCache has the manifests and indexes that lookups have read, by repository and digest. Docker Hub counts each
// download of one as a pull, but not the HEAD request with which every lookup checks the tag and the login.
type manifestCache struct {
	mu      sync.Mutex
	entries map[string][]byte
	size    int
}

func (c *manifestCache) get(key string) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[key]
}

// put adds an entry, and evicts arbitrary ones while the cache is too large.
func (c *manifestCache) put(key string, raw []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.entries[key]; known {
		return
	}
	if c.entries == nil {
		c.entries = map[string][]byte{}
	}
	c.entries[key] = raw
	c.size += len(key) + cap(raw)
	for key, raw := range c.entries {
		if c.size <= maxCachedManifests {
			break
		}
		delete(c.entries, key)
		c.size -= len(key) + cap(raw)
	}
}
