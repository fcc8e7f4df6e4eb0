import { createContext } from "preact";
import { useContext } from "preact/hooks";
import type { ClusterNode, Identity, Overview } from "./api/types";

/** The data that every page shares. */
export interface Cluster {
  identity: Identity;
  overview: Overview;
  /** Empty for a user who is limited to stacks. */
  nodes: ClusterNode[];
}

export const ClusterContext = createContext<Cluster | null>(null);

export function useCluster(): Cluster {
  const cluster = useContext(ClusterContext);
  if (!cluster) throw new Error("useCluster needs a ClusterContext");
  return cluster;
}
