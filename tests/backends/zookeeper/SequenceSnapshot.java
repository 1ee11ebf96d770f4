import java.io.File;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.server.DataTree;
import org.apache.zookeeper.server.persistence.FileTxnSnapLog;

/** Argument: a data directory. Writes a snapshot in which /pawl/k has two sequence numbers left. */
public class SequenceSnapshot {
    public static void main(String[] args) throws Exception {
        var tree = new DataTree();
        var folder = new File(args[0]);
        for (var path : new String[] {"/pawl", "/pawl/k"})
            tree.createNode(path, new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, 0, -1, 0, 0);
        tree.setCversionPzxid("/pawl/k", Integer.MAX_VALUE - 2, 0);
        new FileTxnSnapLog(folder, folder).save(tree, new ConcurrentHashMap<>(), true);
    }
}
