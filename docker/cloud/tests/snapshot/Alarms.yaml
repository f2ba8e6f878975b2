AlarmsDiskPercentC4880F23:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'A volume is above 80 %: raise volume_gib.'
    ComparisonOperator: GreaterThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 5
    MetricName: DiskPercent
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 80
  Type: AWS::CloudWatch::Alarm
AlarmsDivergedShards93985F45:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'Replicas of a shard differ: see docs/operating/cluster.md.'
    ComparisonOperator: GreaterThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 2
    MetricName: DivergedShards
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 0
  Type: AWS::CloudWatch::Alarm
AlarmsMembersDown94E28F61:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'A node is down for 15 minutes: see its log, and `journalctl -u ecs` on its host.'
    ComparisonOperator: GreaterThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 15
    MetricName: MembersDown
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 0
  Type: AWS::CloudWatch::Alarm
AlarmsMemoryPercent4AB6DF08:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'A node''s data is above 80 % of its limit: raise memory_gib, or delete keys.'
    ComparisonOperator: GreaterThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 5
    MetricName: MemoryPercent
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 80
  Type: AWS::CloudWatch::Alarm
AlarmsNoBackup5604F97A:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No backup for a day, or the database is empty: see `journalctl -u trandb-backup` on the hosts of n1
      to n3.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 24
    MetricName: BackupStored
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 3600
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: breaching
  Type: AWS::CloudWatch::Alarm
AlarmsNoMajority06DC66B89:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No node sees a leader of group 0, which has lost its majority: see docs/operating/recovery.md.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    - {Name: Group, Value: '0'}
    EvaluationPeriods: 2
    MetricName: HasLeader
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: breaching
  Type: AWS::CloudWatch::Alarm
AlarmsNoMajority1B118C2C7:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No node sees a leader of group 1, which has lost its majority: see docs/operating/recovery.md.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    - {Name: Group, Value: '1'}
    EvaluationPeriods: 2
    MetricName: HasLeader
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: notBreaching
  Type: AWS::CloudWatch::Alarm
AlarmsNoMajority2777145A7:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No node sees a leader of group 2, which has lost its majority: see docs/operating/recovery.md.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    - {Name: Group, Value: '2'}
    EvaluationPeriods: 2
    MetricName: HasLeader
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: notBreaching
  Type: AWS::CloudWatch::Alarm
AlarmsNoMajority3A483F0D1:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No node sees a leader of group 3, which has lost its majority: see docs/operating/recovery.md.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    - {Name: Group, Value: '3'}
    EvaluationPeriods: 2
    MetricName: HasLeader
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: notBreaching
  Type: AWS::CloudWatch::Alarm
AlarmsNoMajoritymembers9AA3D99B:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'No node sees a leader of group members, which has lost its majority: see docs/operating/recovery.md.'
    ComparisonOperator: LessThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    - {Name: Group, Value: members}
    EvaluationPeriods: 2
    MetricName: HasLeader
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 1
    TreatMissingData: breaching
  Type: AWS::CloudWatch::Alarm
AlarmsTopic3A2DFEBA:
  DependsOn: [Shards]
  Type: AWS::SNS::Topic
AlarmsTopicPolicyED3A875E:
  DependsOn: [Shards]
  Properties:
    PolicyDocument:
      Statement:
      - Action: sns:Publish
        Condition:
          Bool: {'aws:SecureTransport': 'false'}
        Effect: Deny
        Principal: '*'
        Resource: {Ref: AlarmsTopic3A2DFEBA}
        Sid: AllowPublishThroughSSLOnly
      - Action: sns:Publish
        Condition:
          StringEquals:
            aws:SourceAccount: {Ref: 'AWS::AccountId'}
        Effect: Allow
        Principal: {Service: cloudwatch.amazonaws.com}
        Resource: {Ref: AlarmsTopic3A2DFEBA}
        Sid: '1'
      Version: '2012-10-17'
    Topics:
    - {Ref: AlarmsTopic3A2DFEBA}
  Type: AWS::SNS::TopicPolicy
AlarmsTransactionsInDoubt996F1734:
  DependsOn: [Shards]
  Properties:
    AlarmActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    AlarmDescription: 'Transactions are in doubt for a minute: see `trandb cluster status`.'
    ComparisonOperator: GreaterThanThreshold
    Dimensions:
    - {Name: Cluster, Value: trandb}
    EvaluationPeriods: 2
    MetricName: TransactionsInDoubt
    Namespace: TranDB
    OKActions:
    - {Ref: AlarmsTopic3A2DFEBA}
    Period: 60
    Statistic: Maximum
    Threshold: 0
  Type: AWS::CloudWatch::Alarm
