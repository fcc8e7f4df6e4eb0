package manifest

// Check is a request that must succeed for a deployment to succeed (x-gitops: check).
type Check struct {
	URL    string `json:"http"`
	Status int    `json:"status,omitzero"` // 0 = any below 400
	Text   string `json:"text,omitempty"`  // that the page must contain
}
