public sealed class StrongNameTests
{
    /// <summary>Another key would break every assembly that was compiled against an earlier release.</summary>
    [Theory]
    [InlineData(typeof(LockProvider))]
    [InlineData(typeof(Pawl.AspNetCore.LockAttribute))]
    [InlineData(typeof(Pawl.Scheduling.IScheduledJob))]
    [InlineData(typeof(Pawl.DistributedLock.PawlDistributedSynchronizationProvider))]
    public void AssemblyKeepsItsPublicKey(Type type) =>
        Assert.EndsWith("PublicKeyToken=12ae45028298a5b8", type.Assembly.FullName);
}
